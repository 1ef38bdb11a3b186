import pytest

from tenure.adapters.dynamodb.access_keys import KeyFile, read_access_keys
from tenure.errors import CredentialsError


def written(folder, text, mode=0o600):
    path = folder / "credentials"
    path.write_text(text)
    path.chmod(mode)
    return path


def test_aws_credentials_file_is_parsed(tmp_path):
    path = written(
        tmp_path,
        """
        [default]
        aws_access_key_id = AKIDONE
        aws_secret_access_key = a/b%c=d

        [reports]
        aws_access_key_id=AKIDTWO
        aws_secret_access_key=e
        region=us-east-1
        """.replace("        ", ""),
    )
    assert read_access_keys(path) == {"AKIDONE": "a/b%c=d", "AKIDTWO": "e"}


@pytest.mark.parametrize("end", ["\r", "\r\n"])
def test_cr_and_crlf_line_endings_are_accepted(tmp_path, end):
    lines = ["[default]", "aws_access_key_id = A", "aws_secret_access_key = b", ""]
    assert read_access_keys(written(tmp_path, end.join(lines))) == {"A": "b"}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "must contain one or more profiles"),
        ("[default]\naws_access_key_id = A", "must contain one or more profiles"),
        ("aws_access_key_id = A", "no section headers"),
        ("[a]\nx = 1\nx = 2", "already exists"),
    ],
)
def test_file_without_valid_keys_is_rejected(tmp_path, text, message):
    with pytest.raises(CredentialsError, match=message):
        read_access_keys(written(tmp_path, text))


def test_a_world_readable_file_is_refused(tmp_path):
    with pytest.raises(CredentialsError, match="chmod 600"):
        read_access_keys(written(tmp_path, "", 0o644))


def test_changed_key_file_is_reloaded_only_if_valid(tmp_path, caplog):
    def keys(id):
        return f"[shop]\naws_access_key_id = {id}\naws_secret_access_key = s\n"

    path = written(tmp_path, keys("AKIDONE"))
    file = KeyFile(path, "keys_file")
    assert not file.renewed()
    written(tmp_path, keys("AKIDANOTHER"))
    assert file.renewed()
    assert file.secrets == {"AKIDANOTHER": "s"}
    assert not file.renewed()

    written(tmp_path, "[shop]\n")
    for _ in range(3):
        assert not file.renewed()
    (told,) = [record.message for record in caplog.records if record.levelname == "ERROR"]
    assert told.startswith(f"keys_file: {path} must contain one or more profiles")
    assert "stay in use" in told
    path.unlink()
    assert not file.renewed()
    assert file.secrets == {"AKIDANOTHER": "s"}
    written(tmp_path, keys("AKIDLAST"))
    assert file.renewed()
    assert file.secrets == {"AKIDLAST": "s"}


@pytest.mark.parametrize(("secret", "warns"), [('"abc"', True), ("abc  # since May", True), ("a#b c", False)])
def test_quotes_or_comments_in_a_secret_log_a_warning(tmp_path, caplog, secret, warns):
    path = written(tmp_path, f"[shop]\naws_access_key_id = AKID\naws_secret_access_key = {secret}\n")
    assert read_access_keys(path) == {"AKID": secret}
    assert ("profile shop: quotes and comments" in caplog.text) == warns
    assert secret not in caplog.text
