"""Terraform's AWS provider creates and updates tables, and detects no drift afterwards.

Install with `micromamba create -p DIR -c conda-forge terraform terraform-provider-aws`, and add DIR/bin to PATH.
"""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

TERRAFORM = shutil.which("terraform")
PLUGINS = Path(os.environ.get("TERRAFORM_PLUGINS") or Path(TERRAFORM or "/bin/none").parent.parent / "plugins")

pytestmark = [
    pytest.mark.timeout(900),
    pytest.mark.skipif(TERRAFORM is None, reason="needs terraform"),
    pytest.mark.skipif(not PLUGINS.is_dir(), reason="needs terraform-provider-aws, in TERRAFORM_PLUGINS"),
]

# No request may leave this machine.
PROVIDER = """
provider "aws" {
  region = "us-east-1"
  access_key = "AKID"
  secret_key = "secret"
  skip_credentials_validation = true
  skip_metadata_api_check = true
  skip_requesting_account_id = true
  skip_region_validation = true
  endpoints {
    dynamodb = "%(url)s"
    kms = "%(url)s"
    sts = "%(url)s"
    iam = "%(url)s"
  }
}
variable "later" { default = false }
"""
TABLES = """
resource "aws_dynamodb_table" "visits" {
  name = "visits"
  billing_mode = "PAY_PER_REQUEST"
  hash_key = "page"
  attribute {
    name = "page"
    type = "S"
  }
  on_demand_throughput {
    max_read_request_units = var.later ? 40 : 30
    max_write_request_units = 20
  }
  point_in_time_recovery { enabled = false }
  ttl {
    attribute_name = "ends"
    enabled = true
  }
}
resource "aws_dynamodb_table" "bookings" {
  name = "bookings"
  read_capacity = var.later ? 7 : 5
  write_capacity = 5
  hash_key = "guest"
  range_key = "night"
  stream_enabled = true
  stream_view_type = "NEW_IMAGE"
  deletion_protection_enabled = false
  tags = { team = var.later ? "hotel" : "house" }
  dynamic "attribute" {
    for_each = var.later ? { guest = "S", night = "N", room = "S" } : { guest = "S", night = "N" }
    content {
      name = attribute.key
      type = attribute.value
    }
  }
  dynamic "global_secondary_index" {
    for_each = var.later ? ["room"] : []
    content {
      name = "by-room"
      hash_key = "room"
      projection_type = "INCLUDE"
      non_key_attributes = ["price"]
      read_capacity = 3
      write_capacity = 3
    }
  }
}
"""


def test_terraform_plan_shows_no_changes_after_apply(server, tmp_path):
    (tmp_path / "main.tf").write_text(PROVIDER % {"url": server.url} + TABLES)
    environment = os.environ | {"AWS_EC2_METADATA_DISABLED": "true", "CHECKPOINT_DISABLE": "1"}
    environment |= {"AWS_CONFIG_FILE": os.devnull, "AWS_SHARED_CREDENTIALS_FILE": os.devnull}
    environment |= {"AWS_ENDPOINT_URL": server.url}

    def terraform(command, *arguments):
        done = subprocess.run(
            [TERRAFORM, command, "-input=false", "-no-color", *arguments],
            check=False, cwd=tmp_path, env=environment, capture_output=True, text=True,
        )  # fmt: skip
        assert done.returncode == 0, done.stdout + done.stderr  # `plan` exits with 2 if there are changes
        return done.stdout

    terraform("init", f"-plugin-dir={PLUGINS}")
    for later in ("false", "true"):
        terraform("apply", "-auto-approve", f"-var=later={later}")
        assert "No changes" in terraform("plan", "-detailed-exitcode", f"-var=later={later}")
