// kafkajs' registry client, driven by tests/clients/kafka_clients/http_door: reads what Python wrote, and writes for it.
"use strict";

const { SchemaRegistry, SchemaType } = require("@kafkajs/confluent-schema-registry");

const given = JSON.parse(process.argv[2]);
const registry = new SchemaRegistry({ host: given.registry });

/** Registers a schema, and sends a value through it and back. */
async function through(type, schema, subject, value) {
  const { id } = await registry.register({ type, schema }, { subject });
  return JSON.parse(JSON.stringify(await registry.decode(await registry.encode(id, value))));
}

async function main() {
  const read = await registry.decode(Buffer.from(given.written, "hex"));
  const { id } = await registry.register(
    { type: SchemaType.AVRO, schema: given.avro },
    { subject: "javascript-value" },
  );
  const avro = (await registry.encode(id, { id: 8, name: "eight" })).toString("hex");
  const ofJson = JSON.stringify({ type: "object", properties: { id: { type: "integer" } } });
  const json = await through(SchemaType.JSON, ofJson, "javascript-json", { id: 9 });
  const ofProtobuf = 'syntax = "proto3"; package shop; message Numbered { int32 id = 1; }';
  const protobuf = await through(SchemaType.PROTOBUF, ofProtobuf, "javascript-protobuf", { id: 10 });
  console.log(JSON.stringify({ read, avro, json, protobuf }));
}

main().catch((error) => {
  console.error(error);
  process.exitCode = 1;
});
