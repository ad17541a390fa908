provider "aws" {
  s3_use_path_style = true
  max_retries       = 2
}

resource "aws_kms_key" "data" {}

resource "aws_s3_bucket" "data" {
  bucket = "tofu"
}

resource "aws_s3_bucket_server_side_encryption_configuration" "data" {
  bucket = aws_s3_bucket.data.id
  rule {
    apply_server_side_encryption_by_default {
      sse_algorithm     = "aws:kms"
      kms_master_key_id = aws_kms_key.data.arn
    }
  }
}

resource "aws_s3_object" "data" {
  bucket  = aws_s3_bucket_server_side_encryption_configuration.data.bucket
  key     = "a"
  content = "text"
}

resource "aws_secretsmanager_secret" "data" {
  name       = "tofu"
  kms_key_id = aws_kms_key.data.arn
}

resource "aws_secretsmanager_secret_version" "data" {
  secret_id     = aws_secretsmanager_secret.data.id
  secret_string = "text"
}

resource "aws_ssm_parameter" "data" {
  name   = "/tofu"
  type   = "SecureString"
  value  = "text"
  key_id = aws_kms_key.data.arn
}

resource "aws_ebs_volume" "data" {
  availability_zone = "us-east-1a"
  size              = 1
  encrypted         = true
  kms_key_id        = aws_kms_key.data.arn
}

resource "aws_dynamodb_table" "data" {
  name         = "tofu"
  billing_mode = "PAY_PER_REQUEST"
  hash_key     = "id"
  attribute {
    name = "id"
    type = "S"
  }
  server_side_encryption {
    enabled     = true
    kms_key_arn = aws_kms_key.data.arn
  }
}
