"""DynamoDB's errors, with the names that SDKs map to exceptions."""

from typing import Any

__all__ = ["ApiError", "condition_failed", "invalid", "malformed", "not_found"]

DYNAMODB_NAMESPACE = "com.amazonaws.dynamodb.v20120810#"
VALIDATION_NAMESPACE = "com.amazon.coral.validate#"
SERVICE_NAMESPACE = "com.amazon.coral.service#"

# The namespace of each generic AWS error. All other errors use DynamoDB's own namespace, `DYNAMODB_NAMESPACE`.
ERROR_NAMESPACES = {
    "ValidationException": VALIDATION_NAMESPACE,
    "SerializationException": SERVICE_NAMESPACE,
    "UnknownOperationException": SERVICE_NAMESPACE,
    "MissingAuthenticationTokenException": SERVICE_NAMESPACE,
    "IncompleteSignatureException": SERVICE_NAMESPACE,
    "InvalidSignatureException": SERVICE_NAMESPACE,
    "UnrecognizedClientException": SERVICE_NAMESPACE,
    "AccessDeniedException": SERVICE_NAMESPACE,
    "ServiceUnavailable": SERVICE_NAMESPACE,
}
CAPITALIZED_MESSAGE_ERRORS = {
    "SerializationException",
    "TransactionCanceledException",
    "IdempotentParameterMismatchException",
}


class ApiError(Exception):
    """An error response, which the client's SDK raises as an exception.

    Attributes:
        name: the exception's name in every SDK.
        status: the HTTP status code.
        members: additional fields for the response body.
        retry_after_ms: how long the client should wait before retrying, or None to send no hint.
    """

    def __init__(
        self,
        name: str,
        message: str,
        *,
        status: int = 400,
        members: dict[str, Any] | None = None,
        retry_after_ms: int | None = None,
    ) -> None:
        super().__init__(message)
        self.name = name
        self.message = message
        self.status = status
        self.members = members or {}
        self.retry_after_ms = retry_after_ms

    def body(self) -> dict[str, Any]:
        """Return the JSON body of the response."""
        member = "Message" if self.name in CAPITALIZED_MESSAGE_ERRORS else "message"
        return {
            "__type": ERROR_NAMESPACES.get(self.name, DYNAMODB_NAMESPACE) + self.name,
            member: self.message,
            **self.members,
        }


def invalid(message: str) -> ApiError:
    """Build a ValidationException for an invalid request."""
    return ApiError("ValidationException", message)


def malformed(message: str) -> ApiError:
    """Build the error for a body that is not JSON or has fields of the wrong type."""
    return ApiError("SerializationException", message)


def not_found(message: str = "Requested resource not found") -> ApiError:
    """Build the error for a missing table or other resource."""
    return ApiError("ResourceNotFoundException", message)


def condition_failed(item: Any = None) -> ApiError:
    """Build the error for a failed condition. Pass `item` if the client asked for the existing item."""
    members = None if item is None else {"Item": item}
    return ApiError("ConditionalCheckFailedException", "The conditional request failed", members=members)
