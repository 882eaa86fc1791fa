"""Sends the logs of two services with OpenTelemetry's SDK, as gzipped JSON."""
from opentelemetry._logs import SeverityNumber
from opentelemetry.exporter.otlp.common.http import Compression
from opentelemetry.exporter.otlp.json.http._log_exporter import OTLPLogExporter
from opentelemetry.sdk._logs import LoggerProvider
from opentelemetry.sdk._logs.export import BatchLogRecordProcessor
from opentelemetry.sdk.resources import Resource

for service, errors in [("checkout", 3), ("search", 1)]:
    exporter = OTLPLogExporter(endpoint="http://127.0.0.1:4318/otlp", compression=Compression.GZIP)
    provider = LoggerProvider(Resource.create({"service.name": service}))
    provider.add_log_record_processor(BatchLogRecordProcessor(exporter))
    logger = provider.get_logger("requests")
    for request in range(500):
        if request < errors:
            logger.emit(severity_number=SeverityNumber.ERROR, body=f"request {request} timed out")
        else:
            logger.emit(severity_number=SeverityNumber.INFO, body=f"request {request} served")
    provider.shutdown()
