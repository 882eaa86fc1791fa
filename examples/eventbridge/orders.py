"""Routes large orders to a topic, with boto3's EventBridge client."""

import json

import boto3

# A node without users takes any key. On others, use that of `millstream token create NAME --aws`.
events = boto3.client(
    "events",
    endpoint_url="http://localhost:9080",
    region_name="us-east-1",
    aws_access_key_id="any",
    aws_secret_access_key="any",
)

try:
    events.create_event_bus(Name="shop")
except events.exceptions.ResourceAlreadyExistsException:
    pass

pattern = {"detail-type": ["Order Placed"], "detail": {"amount": [{"numeric": [">", 100]}]}}
rule = events.put_rule(Name="big", EventBusName="shop", EventPattern=json.dumps(pattern))
print(rule["RuleArn"])

target = {
    "Id": "review",
    "Arn": "arn:aws:kafka:us-east-1:000000000000:topic/big-orders",
    "InputTransformer": {
        "InputPathsMap": {"customer": "$.detail.customer", "amount": "$.detail.amount"},
        "InputTemplate": '{"text":"<customer> has ordered","total":<amount>}',
    },
}
events.put_targets(Rule="big", EventBusName="shop", Targets=[target])

entries = [
    {
        "EventBusName": "shop",
        "Source": "com.example.shop",
        "DetailType": "Order Placed",
        # Events with the same source and first resource are delivered in order.
        "Resources": [f"customers/{customer}"],
        "Detail": json.dumps({"customer": customer, "amount": amount}),
    }
    for customer, amount in [("ada", 500), ("bob", 20)]
]
answer = events.put_events(Entries=entries)
print(len(entries) - answer["FailedEntryCount"], "events accepted")
