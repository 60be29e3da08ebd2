"""Reads tables with PyIceberg, DuckDB and Spark, which bypass the gateways."""

import functools
import sysconfig
from pathlib import Path

import duckdb
from common import ROOT
from pyiceberg.catalog.rest import RestCatalog
from pyspark.sql import SparkSession


class Engines:
    def __init__(self, directory, catalog_url, store_properties):
        self.directory = directory
        self.properties = {"uri": catalog_url, **store_properties}
        self.catalog = RestCatalog("lake", **self.properties)

    def read_with_pyiceberg(self, table, condition="true"):
        rows = self.catalog.load_table(table).scan(condition).to_arrow()
        return [tuple(row.values()) for row in rows.to_pylist()]

    def read_with_duckdb(self, table, condition):
        location = self.catalog.load_table(table).metadata_location
        return self.duckdb.execute(f"FROM iceberg_scan(?) WHERE {condition}", [location]).fetchall()

    def read_with_spark(self, table, condition):
        name = table.replace(".", "`.`")
        return [tuple(row) for row in self.spark.sql(f"SELECT * FROM lake.`{name}` WHERE {condition}").collect()]

    @functools.cached_property
    def duckdb(self):
        connection = duckdb.connect(config={"autoinstall_known_extensions": False, "threads": 1})

        for name in ("avro", "httpfs", "iceberg"):
            package = Path(sysconfig.get_path("purelib"), f"duckdb_extension_{name}")
            connection.load_extension(str(next(package.rglob("*.duckdb_extension"))))

        connection.execute(f"""CREATE SECRET (
            TYPE s3, URL_STYLE 'path', USE_SSL false, REGION '{self.properties["client.region"]}',
            ENDPOINT '{self.properties["s3.endpoint"].removeprefix("http://")}',
            KEY_ID '{self.properties["s3.access-key-id"]}', SECRET '{self.properties["s3.secret-access-key"]}')""")
        return connection

    @functools.cached_property
    def spark(self):
        catalog = {"type": "rest", "io-impl": "org.apache.iceberg.aws.s3.S3FileIO", "cache-enabled": "false"}
        settings = {
            "spark.driver.extraClassPath": f"{ROOT}/target/iceberg-spark/lib/*",
            "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1",
            "spark.driver.host": "127.0.0.1",
            "spark.log.level": "ERROR",
            "spark.sql.catalog.lake": "org.apache.iceberg.spark.SparkCatalog",
            "spark.sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
            "spark.sql.shuffle.partitions": "1",
            "spark.sql.warehouse.dir": str(self.directory / "spark"),
            "spark.ui.enabled": "false",
            "spark.ui.showConsoleProgress": "false",
            **{f"spark.sql.catalog.lake.{name}": value for name, value in (catalog | self.properties).items()},
        }
        return SparkSession.builder.master("local[1]").config(map=settings).getOrCreate()
