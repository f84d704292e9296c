topics:
  - name: orders
    partitions: 2
    replicas: 1
    config:
      retention.ms: 30d
      max.message.bytes: 2000000
  - name: prices
    partitions: 1
    config:
      cleanup.policy: compact
      min.cleanable.dirty.ratio: 0.25
      preallocate: true
acls:
  - principal: ann
    operations: [read, write]
    resources: [topic:orders]
  - principal: bob
    operations: [read]
    resources: [group:shop-]
    pattern: prefixed
    permission: deny
    hosts: [10.0.0.0/8]
quotas:
  - user: ann
    default: [client-id]
    producer_byte_rate: 10MiB
    request_percentage: 12.5
schemas:
  - subject: orders-value
    type: avro
    schema: '{"type": "array", "items": "Item"}'
    references:
      - name: Item
        subject: shop-item
  - subject: shop-item
    type: avro
    compatibility: FULL
    schema: '{"type": "record", "name": "Item", "fields": [{"name": "id", "type": "long"}]}'
