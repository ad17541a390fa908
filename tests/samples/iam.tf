provider "aws" {
  max_retries = 2
}

resource "aws_iam_role" "web" {
  name                  = "web"
  force_detach_policies = true
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Principal = { Service = "ec2.amazonaws.com" }, Action = "sts:AssumeRole" }]
  })
}

resource "aws_iam_instance_profile" "web" {
  name = "web"
  role = aws_iam_role.web.name
}

resource "aws_iam_user" "deploy" {
  name          = "deploy"
  force_destroy = true
}

resource "aws_iam_user_login_profile" "deploy" {
  user = aws_iam_user.deploy.name
}

resource "aws_iam_access_key" "deploy" {
  user = aws_iam_user.deploy.name
}
