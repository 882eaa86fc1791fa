# A bus with two rules, for a node on this machine. See docs/guides/terraform.md.

provider "aws" {
  region                      = "us-east-1"
  access_key                  = "any"
  secret_key                  = "any"
  skip_credentials_validation = true
  skip_requesting_account_id  = true

  endpoints {
    events = "http://localhost:9080"
  }

  default_tags {
    tags = { team = "shop" }
  }
}

resource "aws_cloudwatch_event_bus" "shop" {
  name = "shop"
}

resource "aws_cloudwatch_event_rule" "big" {
  name           = "big"
  event_bus_name = aws_cloudwatch_event_bus.shop.name
  event_pattern  = jsonencode({ detail-type = ["order"], detail = { total = [{ numeric = [">", 100] }] } })
}

resource "aws_cloudwatch_event_target" "topic" {
  rule           = aws_cloudwatch_event_rule.big.name
  event_bus_name = aws_cloudwatch_event_bus.shop.name
  arn            = "arn:aws:kafka:us-east-1:000000000000:topic/big-orders"
  input_path     = "$.detail"
}

resource "aws_cloudwatch_event_connection" "billing" {
  name               = "billing"
  authorization_type = "API_KEY"

  auth_parameters {
    api_key {
      key   = "x-api-key"
      value = "4f9c2e"
    }
  }

  lifecycle {
    create_before_destroy = true
  }
}

resource "aws_cloudwatch_event_api_destination" "refunds" {
  name                = "refunds"
  connection_arn      = aws_cloudwatch_event_connection.billing.arn
  invocation_endpoint = "https://example.com/refunds"
  http_method         = "POST"

  lifecycle {
    create_before_destroy = true
  }
}

resource "aws_cloudwatch_event_rule" "refunds" {
  name           = "refunds"
  event_bus_name = aws_cloudwatch_event_bus.shop.name
  event_pattern  = jsonencode({ detail-type = ["refund"] })
}

resource "aws_cloudwatch_event_target" "billing" {
  rule           = aws_cloudwatch_event_rule.refunds.name
  event_bus_name = aws_cloudwatch_event_bus.shop.name
  arn            = aws_cloudwatch_event_api_destination.refunds.arn
}
