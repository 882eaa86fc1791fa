# All supported arguments of EventBridge's resources, and two queues. `changed` sets, removes or renames each.

variable "changed" { type = bool }

locals {
  topic = "arn:aws:kafka:eu-west-1:123456789012:topic"
  # Blocks that the change removes.
  removed = var.changed ? [] : ["a"]
}

provider "aws" {
  region                      = "eu-west-1"
  skip_credentials_validation = true
  skip_requesting_account_id  = true
  default_tags {
    tags = var.changed ? { team = "b", stage = "" } : { team = "a", owner = "ada" }
  }
}

resource "aws_cloudwatch_event_bus" "shop" {
  name        = "shop.orders"
  description = var.changed ? null : "Orders"
  tags        = var.changed ? {} : { token = "not a secret", "cost centre" = "Zürich" }
}

resource "aws_cloudwatch_event_bus" "copy" {
  name = "copy"
}

data "aws_cloudwatch_event_bus" "default" {
  name = "default"
}

resource "aws_cloudwatch_event_rule" "big" {
  name           = "big"
  event_bus_name = aws_cloudwatch_event_bus.shop.arn
  description    = var.changed ? null : "Large orders"
  role_arn       = var.changed ? null : "arn:aws:iam::123456789012:role/events"
  state          = var.changed ? "DISABLED" : "ENABLED"
  event_pattern  = jsonencode({ detail = { total = [{ numeric = [">", var.changed ? 0.5 : 100] }] } })
  tags           = { password = var.changed ? "b" : "a" }
}

resource "aws_cloudwatch_event_rule" "daily" {
  name_prefix         = "daily-"
  event_bus_name      = data.aws_cloudwatch_event_bus.default.name
  schedule_expression = var.changed ? "cron(0 6 * * ? *)" : "rate(1 day)"
}

resource "aws_cloudwatch_event_target" "daily" {
  rule  = aws_cloudwatch_event_rule.daily.name
  arn   = "${local.topic}/reports"
  input = var.changed ? null : jsonencode({ job = "report" })
  retry_policy {
    maximum_retry_attempts = 2
  }
}

resource "aws_cloudwatch_event_target" "topics" {
  count          = var.changed ? 2 : 4
  rule           = aws_cloudwatch_event_rule.big.name
  event_bus_name = aws_cloudwatch_event_bus.shop.name
  arn            = "${local.topic}/orders-${count.index}"
  input_path     = var.changed ? "$.detail.total" : "$.detail"
}

resource "aws_cloudwatch_event_target" "bus" {
  rule           = aws_cloudwatch_event_rule.big.name
  event_bus_name = aws_cloudwatch_event_bus.shop.arn
  arn            = aws_cloudwatch_event_bus.copy.arn
  role_arn       = "arn:aws:iam::123456789012:role/events"
}

resource "aws_cloudwatch_event_target" "api" {
  target_id      = "api"
  rule           = aws_cloudwatch_event_rule.big.name
  event_bus_name = aws_cloudwatch_event_bus.shop.name
  arn            = aws_cloudwatch_event_api_destination.renamed.arn
  http_target {
    path_parameter_values   = ["$.detail.id"]
    header_parameters       = var.changed ? null : { authorization = "hush" }
    query_string_parameters = { v = var.changed ? "2" : "1" }
  }
  input_transformer {
    input_paths    = var.changed ? null : { total = "$.detail.total" }
    input_template = var.changed ? "\"an order\"" : "{\"total\": <total>}"
  }
  retry_policy {
    maximum_retry_attempts       = var.changed ? 0 : 3
    maximum_event_age_in_seconds = 60
  }
  dead_letter_config {
    arn = "${local.topic}/failed"
  }
}

resource "aws_cloudwatch_event_connection" "key" {
  name               = "key"
  description        = var.changed ? null : "Billing"
  authorization_type = "API_KEY"
  auth_parameters {
    api_key {
      key   = "x-key"
      value = var.changed ? "hush-2" : "hush-1"
    }
    dynamic "invocation_http_parameters" {
      for_each = local.removed
      content {
        header {
          key             = "x-secret"
          value           = "hush"
          is_value_secret = true
        }
        query_string {
          key   = "team"
          value = "a"
        }
      }
    }
  }
}

resource "aws_cloudwatch_event_connection" "oauth" {
  name               = "oauth"
  authorization_type = "OAUTH_CLIENT_CREDENTIALS"
  auth_parameters {
    oauth {
      authorization_endpoint = "https://localhost:9/token"
      http_method            = "POST"
      client_parameters {
        client_id     = "shop"
        client_secret = "hush"
      }
      oauth_http_parameters {
        body {
          key   = "grant_type"
          value = "client_credentials"
        }
        dynamic "header" {
          for_each = local.removed
          content {
            key   = "x-team"
            value = "a"
          }
        }
      }
    }
  }
}

resource "aws_cloudwatch_event_connection" "renamed" {
  name               = var.changed ? "new" : "old"
  authorization_type = "BASIC"
  auth_parameters {
    basic {
      username = "ada"
      password = "hush"
    }
  }
  lifecycle {
    create_before_destroy = true
  }
}

resource "aws_cloudwatch_event_api_destination" "updated" {
  name                             = "updated"
  description                      = var.changed ? null : "Invoices"
  connection_arn                   = aws_cloudwatch_event_connection.renamed.arn
  invocation_endpoint              = "https://localhost:9/${var.changed}"
  http_method                      = var.changed ? "PUT" : "POST"
  invocation_rate_limit_per_second = var.changed ? null : 10
}

resource "aws_cloudwatch_event_api_destination" "renamed" {
  name                = var.changed ? "new" : "old"
  connection_arn      = aws_cloudwatch_event_connection.key.arn
  invocation_endpoint = "https://localhost:9/orders/*"
  http_method         = "POST"
  lifecycle {
    create_before_destroy = true
  }
}

resource "aws_sqs_queue" "dead" {
  name = "jobs-dead"
  redrive_allow_policy = jsonencode({
    redrivePermission = "byQueue"
    sourceQueueArns   = ["arn:aws:sqs:eu-west-1:123456789012:jobs"]
  })
}

resource "aws_sqs_queue" "jobs" {
  name                              = "jobs"
  message_retention_seconds         = 86400
  sqs_managed_sse_enabled           = false
  kms_data_key_reuse_period_seconds = 600
  redrive_policy                    = jsonencode({ deadLetterTargetArn = aws_sqs_queue.dead.arn, maxReceiveCount = var.changed ? 3 : 5 })
  tags                              = var.changed ? {} : { "cost centre" = "Zürich" }
}
