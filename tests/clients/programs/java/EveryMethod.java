import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Proxy;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.function.Function;
import java.util.regex.Pattern;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.header.internals.RecordHeader;
import org.apache.kafka.common.metrics.KafkaMetric;
import org.apache.kafka.common.quota.*;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Calls every public method of Kafka's Java clients against one broker. Prints a line for each step, with its name and its result or
 * exception. The results leave out what a server may choose, so that two servers can be compared.
 */
@SuppressWarnings("removal")
public class EveryMethod {
    static final Duration WAIT = Duration.ofSeconds(30);
    static final String TOPIC = "java-topic";
    static final TopicPartition FIRST = new TopicPartition(TOPIC, 0);
    static final TopicPartition SECOND = new TopicPartition(TOPIC, 1);
    static final long TIME = 1_600_000_000_000L;

    /** The names of the methods that each client has, but that were not called yet. */
    static final Map<String, Set<String>> uncalled = new TreeMap<>();
    static String bootstrap;
    static String section;
    static Admin admin;

    interface Action {
        void run() throws Exception;
    }

    public static void main(String[] args) throws Exception {
        bootstrap = args[0];
        admin = watched("Admin", Admin.class, Admin.class, Admin.create(Map.of("bootstrap.servers", bootstrap)));

        section = "Admin";
        topics();
        producer();
        for (var protocol : List.of("classic", "consumer")) {
            consumer(protocol);
            subscriptions(protocol);
        }
        shareConsumer();

        section = "Admin";
        transactions();
        cluster();
        security();
        otherFeatures();
        deletions();
        act("close", admin::close);

        if (uncalled.values().stream().anyMatch(names -> !names.isEmpty())) {
            throw new AssertionError("these methods were not called: " + uncalled);
        }
    }

    static void topics() throws Exception {
        var topic = new NewTopic(TOPIC, 2, (short) 1).configs(Map.of("retention.ms", "-1"));
        var created = admin.createTopics(List.of(topic, new NewTopic("java-spare", Map.of(0, List.of(1)))));
        step("createTopics", () -> List.of(created.numPartitions(TOPIC).get(), created.replicationFactor("java-spare").get()));
        step("createTopics again", () -> admin.createTopics(List.of(topic)).all());
        settle();

        var id = created.topicId(TOPIC).get();
        Function<TopicDescription, Object> summary = it -> List.of(it.name(), it.isInternal(), it.topicId().equals(id), it.partitions().size());
        step("listTopics", () -> own(admin.listTopics().names().get()));
        step("describeTopics by name", () -> summary.apply(admin.describeTopics(List.of(TOPIC)).allTopicNames().get().get(TOPIC)));
        step("describeTopics by id", () -> summary.apply(admin.describeTopics(TopicCollection.ofTopicIds(List.of(id))).allTopicIds().get().get(id)));
        step("describeTopics by an unknown name", () -> admin.describeTopics(List.of("java-unknown")).allTopicNames());
        step("describeTopics by an unknown id", () -> admin.describeTopics(TopicCollection.ofTopicIds(List.of(Uuid.randomUuid()))).allTopicIds());
        step("createPartitions", () -> admin.createPartitions(Map.of("java-spare", NewPartitions.increaseTo(3))).all());
        step("createPartitions to fewer", () -> admin.createPartitions(Map.of(TOPIC, NewPartitions.increaseTo(1))).all());

        var resource = new ConfigResource(ConfigResource.Type.TOPIC, TOPIC);
        step("incrementalAlterConfigs", () -> setConfig(resource, "max.message.bytes", "5000"));
        step("incrementalAlterConfigs with a bad value", () -> setConfig(resource, "max.message.bytes", "many"));
        settle();
        step("describeConfigs", () -> {
            var entries = admin.describeConfigs(List.of(resource)).all().get().get(resource).entries();
            var own = entries.stream().filter(it -> it.source() == ConfigEntry.ConfigSource.DYNAMIC_TOPIC_CONFIG);
            return each(own.toList(), it -> it.name() + "=" + it.value());
        });
        step("listConfigResources", () -> {
            var found = admin.listConfigResources(Set.of(ConfigResource.Type.TOPIC), new ListConfigResourcesOptions()).all().get();
            return own(each(found, ConfigResource::name));
        });
    }

    static void producer() throws Exception {
        section = "KafkaProducer";
        var producer = newProducer(Map.of());
        Function<RecordMetadata, Object> place = it -> List.of(it.partition(), it.offset(), it.timestamp());

        for (int number = 0; number < 4; number++) {
            var record = new ProducerRecord<>(TOPIC, 0, TIME + number, "key", "value-" + number, List.of(new RecordHeader("name", new byte[1])));
            step("send " + number, () -> place.apply(producer.send(record).get()));
        }
        step("send a tombstone", () -> place.apply(producer.send(new ProducerRecord<>(TOPIC, 1, TIME, "key", (String) null), (it, error) -> {}).get()));
        step("send too much", () -> producer.send(new ProducerRecord<>(TOPIC, 1, "key", "x".repeat(6000))));
        step("send to an invalid name", () -> producer.send(new ProducerRecord<>("java topic", "value")));
        act("flush", producer::flush);
        step("partitionsFor", () -> each(producer.partitionsFor(TOPIC), PartitionInfo::partition));
        telemetry(producer.metrics(), producer::registerMetricForSubscription, producer::unregisterMetricFromSubscription, producer::clientInstanceId);
        act("close", producer::close);

        var transactional = newProducer(Map.of("transactional.id", "java-transaction"));
        act("initTransactions", transactional::initTransactions);
        for (var isCommitted : List.of(false, true)) {
            act("beginTransaction", transactional::beginTransaction);
            step("send in a transaction", () -> place.apply(transactional.send(new ProducerRecord<>(TOPIC, 0, TIME + 9, "key", "is-" + isCommitted)).get()));
            try (var consumer = newConsumer("classic", "java-offsets")) {
                var offsets = Map.of(FIRST, new OffsetAndMetadata(isCommitted ? 2 : 1));
                act("sendOffsetsToTransaction", () -> transactional.sendOffsetsToTransaction(offsets, consumer.groupMetadata()));
                act("end a transaction", isCommitted ? transactional::commitTransaction : transactional::abortTransaction);
                step("offsets after a transaction", () -> consumer.committed(Set.of(FIRST)));
            }
        }

        step("fenceProducers", () -> admin.fenceProducers(List.of("java-transaction")).epochId("java-transaction"));
        transactional.beginTransaction();
        step("send when fenced", () -> transactional.send(new ProducerRecord<>(TOPIC, 0, "key", "fenced")));
        transactional.close(Duration.ZERO);
    }

    static void consumer(String protocol) throws Exception {
        section = "KafkaConsumer " + protocol;
        var group = "java-" + protocol;
        var consumer = newConsumer(protocol, group);
        var both = List.of(FIRST, SECOND);

        consumer.subscribe(List.of(TOPIC));
        step("poll", () -> read(consumer::poll, 6));
        step("assignment", consumer::assignment);
        step("subscription", consumer::subscription);
        step("groupMetadata", () -> consumer.groupMetadata().groupId());
        step("beginningOffsets", () -> consumer.beginningOffsets(both));
        step("endOffsets", () -> consumer.endOffsets(both));
        step("offsetsForTimes", () -> values(consumer.offsetsForTimes(Map.of(FIRST, TIME + 2, SECOND, TIME + 2)), OffsetAndTimestamp::offset));
        step("partitionsFor", () -> each(consumer.partitionsFor(TOPIC), PartitionInfo::partition));
        step("listTopics", () -> own(consumer.listTopics().keySet()));
        step("currentLag", () -> consumer.currentLag(SECOND));

        act("commitSync", () -> consumer.commitSync(Map.of(FIRST, new OffsetAndMetadata(1, "note"))));
        step("commitAsync", () -> {
            var outcome = new CompletableFuture<String>();
            consumer.commitAsync(Map.of(SECOND, new OffsetAndMetadata(1)), (offsets, error) -> outcome.complete(String.valueOf(error)));
            while (!outcome.isDone()) {
                consumer.poll(Duration.ofMillis(20));
            }
            return outcome;
        });
        step("committed", () -> consumer.committed(Set.copyOf(both)));

        consumer.pause(List.of(SECOND));
        step("paused", consumer::paused);
        consumer.seekToBeginning(both);
        step("poll after seekToBeginning", () -> read(consumer::poll, 5));
        consumer.resume(List.of(SECOND));
        step("poll after resume", () -> read(consumer::poll, 1));
        consumer.seek(FIRST, new OffsetAndMetadata(3, Optional.of(0), ""));
        step("poll after a seek with epoch 0", () -> read(consumer::poll, 2));
        consumer.seek(FIRST, 1000);
        step("poll beyond the end", () -> read(consumer::poll, 5));
        consumer.seekToEnd(both);
        step("position", () -> consumer.position(FIRST));

        telemetry(consumer.metrics(), consumer::registerMetricForSubscription, consumer::unregisterMetricFromSubscription, consumer::clientInstanceId);
        consumer.wakeup();
        step("poll after wakeup", () -> consumer.poll(WAIT));
        activeGroup(group);

        act("enforceRebalance", consumer::enforceRebalance);
        act("unsubscribe", consumer::unsubscribe);
        consumer.assign(List.of(FIRST));
        step("poll after assign", () -> read(consumer::poll, 4));
        act("close", consumer::close);
        emptyGroup(protocol, group);
    }

    static void subscriptions(String protocol) throws Exception {
        try (var consumer = newConsumer(protocol, "java-pattern-" + protocol)) {
            consumer.subscribe(Pattern.compile("java-t.*"));
            step("poll with a Pattern", () -> read(consumer::poll, 6));
        }
        for (var pattern : List.of("java-t.*", "(")) {
            try (var consumer = newConsumer(protocol, "java-expression-" + protocol)) {
                step("poll with the SubscriptionPattern " + pattern, () -> {
                    consumer.subscribe(new SubscriptionPattern(pattern));
                    return read(consumer::poll, 6);
                });
            }
        }
    }

    static void activeGroup(String group) {
        step("describeConsumerGroups", () -> {
            var found = admin.describeConsumerGroups(List.of(group)).all().get().get(group);
            return List.of(found.type(), found.groupState(), found.partitionAssignor(), each(found.members(), it -> text(it.assignment().topicPartitions())));
        });
        step("describeClassicGroups", () -> values(admin.describeClassicGroups(List.of(group)).all().get(), it -> List.of(it.state(), it.protocol())));
        step("listGroups", () -> own(each(admin.listGroups().all().get(), it -> it.groupId() + it.type() + it.groupState())));
        step("listConsumerGroups", () -> own(each(admin.listConsumerGroups().all().get(), it -> it.groupId() + it.isSimpleConsumerGroup())));
        step("alterConsumerGroupOffsets with members", () -> admin.alterConsumerGroupOffsets(group, Map.of(FIRST, new OffsetAndMetadata(0))).all());
        step("deleteConsumerGroupOffsets with members", () -> admin.deleteConsumerGroupOffsets(group, Set.of(FIRST)).all());
        step("deleteConsumerGroups with members", () -> admin.deleteConsumerGroups(List.of(group)).all());
    }

    static void emptyGroup(String protocol, String group) throws Exception {
        try (var consumer = newConsumer(protocol, group, "group.instance.id", "static")) {
            consumer.subscribe(List.of(TOPIC));
            read(consumer::poll, 4);
        }
        for (var instance : List.of("unknown", "static")) {
            var members = new RemoveMembersFromConsumerGroupOptions(List.of(new MemberToRemove(instance)));
            step("removeMembersFromConsumerGroup " + instance, () -> admin.removeMembersFromConsumerGroup(group, members).all());
        }

        step("alterConsumerGroupOffsets", () -> admin.alterConsumerGroupOffsets(group, Map.of(FIRST, new OffsetAndMetadata(3))).all());
        step("deleteConsumerGroupOffsets", () -> admin.deleteConsumerGroupOffsets(group, Set.of(SECOND)).all());
        step("listConsumerGroupOffsets", () -> admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata());
        step("deleteConsumerGroups", () -> admin.deleteConsumerGroups(List.of(group)).all());
        step("describeConsumerGroups after the deletion", () -> admin.describeConsumerGroups(List.of(group)).all());
    }

    static void shareConsumer() throws Exception {
        section = "KafkaShareConsumer";
        var group = "java-share";
        setConfig(new ConfigResource(ConfigResource.Type.GROUP, group), "share.auto.offset.reset", "earliest").get();
        admin.createTopics(List.of(new NewTopic("java-jobs", 1, (short) 1))).all().get();
        settle();

        var jobs = new TopicPartition("java-jobs", 0);
        try (var producer = newProducer(Map.of("linger.ms", 10_000))) {
            for (var value : List.of("accepted", "released", "rejected", "renewed")) {
                producer.send(new ProducerRecord<>(jobs.topic(), 0, null, value));
            }
        }

        var config = Map.<String, Object>of("bootstrap.servers", bootstrap, "group.id", group, "share.acknowledgement.mode", "explicit");
        var client = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        ShareConsumer<String, String> consumer = watched(section, ShareConsumer.class, KafkaShareConsumer.class, client);
        var errors = new TreeSet<String>();
        consumer.setAcknowledgementCommitCallback((offsets, error) -> errors.add(String.valueOf(error)));
        consumer.subscribe(List.of(jobs.topic()));
        step("subscription", consumer::subscription);

        var types = new ArrayDeque<>(List.of(AcknowledgeType.ACCEPT, AcknowledgeType.RELEASE, AcknowledgeType.REJECT, AcknowledgeType.RENEW));
        Function<Duration, ConsumerRecords<String, String>> poll = wait -> {
            var records = consumer.poll(wait);
            records.forEach(record -> consumer.acknowledge(record, types.isEmpty() ? AcknowledgeType.ACCEPT : types.remove()));
            return records;
        };
        step("poll", () -> read(poll, 4));
        step("commitSync", () -> consumer.commitSync().values());
        step("poll again", () -> read(poll, 2));
        act("commitAsync", consumer::commitAsync);
        step("acquisitionLockTimeoutMs", consumer::acquisitionLockTimeoutMs);
        telemetry(consumer.metrics(), consumer::registerMetricForSubscription, consumer::unregisterMetricFromSubscription, consumer::clientInstanceId);

        step("describeShareGroups", () -> values(admin.describeShareGroups(List.of(group)).all().get(), it -> List.of(it.groupState(), it.members().size())));
        step("alterShareGroupOffsets with members", () -> admin.alterShareGroupOffsets(group, Map.of(jobs, 1L)).all());
        step("deleteShareGroups with members", () -> admin.deleteShareGroups(List.of(group)).all());

        consumer.wakeup();
        step("poll after wakeup", () -> consumer.poll(WAIT));
        act("unsubscribe", consumer::unsubscribe);
        act("close", consumer::close);
        step("the callback's errors", () -> errors);

        Callable<Object> offsets = () -> {
            var found = admin.listShareGroupOffsets(Map.of(group, new ListShareGroupOffsetsSpec())).partitionsToOffsetInfo(group).get();
            return values(found, it -> List.of(it.startOffset(), it.lag()));
        };
        step("listShareGroupOffsets", offsets);
        step("alterShareGroupOffsets", () -> admin.alterShareGroupOffsets(group, Map.of(jobs, 1L)).all());
        step("listShareGroupOffsets after the change", offsets);
        step("deleteShareGroupOffsets", () -> admin.deleteShareGroupOffsets(group, Set.of(jobs.topic())).all());
        step("listShareGroupOffsets after the deletion", offsets);
        step("deleteShareGroups", () -> admin.deleteShareGroups(List.of(group)).all());
    }

    static void transactions() throws Exception {
        var id = "java-open";
        var spare = new TopicPartition("java-spare", 0);
        var producer = newProducer(Map.of("transactional.id", id));
        producer.initTransactions();
        producer.beginTransaction();
        producer.send(new ProducerRecord<>(spare.topic(), 0, "key", "value")).get();

        Callable<Object> stableOffset = () -> {
            var options = new ListOffsetsOptions(IsolationLevel.READ_COMMITTED);
            return admin.listOffsets(Map.of(spare, OffsetSpec.latest()), options).partitionResult(spare).get().offset();
        };
        var state = admin.describeProducers(List.of(spare)).partitionResult(spare).get().activeProducers().getFirst();
        step("describeProducers", () -> List.of(state.producerEpoch(), state.lastSequence(), state.currentTransactionStartOffset()));
        step("describeTransactions", () -> values(admin.describeTransactions(List.of(id)).all().get(), it -> List.of(it.state(), it.topicPartitions())));
        step("describeTransactions of an unknown id", () -> admin.describeTransactions(List.of("java-unknown")).all());
        step("listTransactions", () -> own(each(admin.listTransactions().all().get(), it -> it.transactionalId() + it.state())));
        step("listOffsets in a transaction", stableOffset);
        step("abortTransaction", () -> admin.abortTransaction(new AbortTransactionSpec(spare, state.producerId(), (short) state.producerEpoch(), 0)).all());
        step("listOffsets after the abort", stableOffset);
        step("forceTerminateTransaction", () -> admin.forceTerminateTransaction(id).result());
        act("commitTransaction after the termination", producer::commitTransaction);
        producer.close(Duration.ZERO);
    }

    static void cluster() {
        var specs = List.of(
            OffsetSpec.earliest(), OffsetSpec.latest(), OffsetSpec.maxTimestamp(), OffsetSpec.forTimestamp(TIME + 1),
            OffsetSpec.earliestLocal(), OffsetSpec.latestTiered(), OffsetSpec.earliestPendingUpload());
        for (var spec : specs) {
            var name = "listOffsets " + spec.getClass().getSimpleName();
            step(name, () -> admin.listOffsets(Map.of(SECOND, spec)).partitionResult(SECOND).get().offset());
        }

        var replica = new TopicPartitionReplica(TOPIC, 0, 1);
        var withOperations = new DescribeClusterOptions().includeAuthorizedOperations(true);
        step("describeCluster", () -> each(admin.describeCluster().nodes().get(), Node::id));
        step("describeCluster's operations", () -> admin.describeCluster(withOperations).authorizedOperations());
        step("describeLogDirs", () -> each(admin.describeLogDirs(List.of(1)).allDescriptions().get().get(1).values(), it -> own(it.replicaInfos().keySet())));
        step("describeReplicaLogDirs", () -> values(admin.describeReplicaLogDirs(List.of(replica)).all().get(), it -> it.getCurrentReplicaOffsetLag()));
        step("alterReplicaLogDirs", () -> admin.alterReplicaLogDirs(Map.of(replica, "/no/such/directory")).all());
        step("electLeaders", () -> values(admin.electLeaders(ElectionType.PREFERRED, Set.of(FIRST)).partitions().get(), it -> it.map(Object::getClass)));
        step("alterPartitionReassignments", () -> admin.alterPartitionReassignments(Map.of(FIRST, Optional.of(new NewPartitionReassignment(List.of(1))))).all());
        step("alterPartitionReassignments to cancel", () -> admin.alterPartitionReassignments(Map.of(FIRST, Optional.empty())).all());
        step("listPartitionReassignments", () -> admin.listPartitionReassignments().reassignments());
        step("describeMetadataQuorum", () -> admin.describeMetadataQuorum().quorumInfo().get().leaderId());
        step("describeFeatures", () -> admin.describeFeatures().featureMetadata().get().finalizedFeatures().get("transaction.version"));
        var update = Map.of("group.version", new FeatureUpdate((short) 9, FeatureUpdate.UpgradeType.UPGRADE));
        step("updateFeatures", () -> admin.updateFeatures(update, new UpdateFeaturesOptions()).all());
        step("unregisterBroker", () -> admin.unregisterBroker(7).all());
        telemetry(admin.metrics(), admin::registerMetricForSubscription, admin::unregisterMetricFromSubscription, admin::clientInstanceId);
    }

    static void security() throws Exception {
        var entry = new AccessControlEntry("User:java-ann", "*", AclOperation.READ, AclPermissionType.ALLOW);
        var acl = new AclBinding(new ResourcePattern(ResourceType.TOPIC, "java-", PatternType.PREFIXED), entry);
        var matching = new AclBindingFilter(new ResourcePatternFilter(ResourceType.TOPIC, TOPIC, PatternType.MATCH), entry.toFilter());
        var entity = new ClientQuotaEntity(Map.of(ClientQuotaEntity.USER, "java-ann"));
        var credential = new UserScramCredentialUpsertion("java-ann", new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096), "secret");

        step("createAcls", () -> admin.createAcls(List.of(acl)).all());
        step("alterClientQuotas", () -> {
            var change = new ClientQuotaAlteration.Op("producer_byte_rate", 1e6);
            return admin.alterClientQuotas(List.of(new ClientQuotaAlteration(entity, List.of(change)))).all();
        });
        step("alterUserScramCredentials", () -> admin.alterUserScramCredentials(List.of(credential)).all());
        settle();

        step("describeAcls", () -> admin.describeAcls(matching).values());
        step("deleteAcls", () -> admin.deleteAcls(List.of(matching)).all());
        step("describeClientQuotas", () -> admin.describeClientQuotas(ClientQuotaFilter.all()).entities().get().get(entity));
        step("describeUserScramCredentials", () -> admin.describeUserScramCredentials(List.of("java-ann")).all());
    }

    /** Calls the methods for features that a broker may lack. */
    static void otherFeatures() {
        var group = "java-streams";
        step("createDelegationToken", () -> admin.createDelegationToken().delegationToken());
        step("renewDelegationToken", () -> admin.renewDelegationToken(new byte[1]).expiryTimestamp());
        step("expireDelegationToken", () -> admin.expireDelegationToken(new byte[1]).expiryTimestamp());
        step("describeDelegationToken", () -> admin.describeDelegationToken().delegationTokens());
        step("listClientMetricsResources", () -> admin.listClientMetricsResources().all());
        step("addRaftVoter", () -> admin.addRaftVoter(7, Uuid.randomUuid(), Set.of(new RaftVoterEndpoint("CONTROLLER", "127.0.0.1", 1))).all());
        step("removeRaftVoter", () -> admin.removeRaftVoter(7, Uuid.randomUuid()).all());
        step("unregisterController", () -> admin.unregisterController(7).all());
        step("describeStreamsGroups", () -> admin.describeStreamsGroups(List.of(group)).all());
        step("alterStreamsGroupOffsets", () -> admin.alterStreamsGroupOffsets(group, Map.of(FIRST, new OffsetAndMetadata(1))).all());
        step("listStreamsGroupOffsets", () -> admin.listStreamsGroupOffsets(Map.of(group, new ListStreamsGroupOffsetsSpec())).all());
        step("deleteStreamsGroupOffsets", () -> admin.deleteStreamsGroupOffsets(group, Set.of(FIRST)).all());
        step("deleteStreamsGroups", () -> admin.deleteStreamsGroups(List.of(group)).all());
    }

    static void deletions() throws Exception {
        for (var offset : List.of(2L, 1000L)) {
            var deletion = Map.of(FIRST, RecordsToDelete.beforeOffset(offset));
            step("deleteRecords " + offset, () -> admin.deleteRecords(deletion).lowWatermarks().get(FIRST).get().lowWatermark());
        }

        var id = admin.describeTopics(List.of(TOPIC)).allTopicNames().get().get(TOPIC).topicId();
        for (var attempt : List.of("", " again")) {
            step("deleteTopics by id" + attempt, () -> admin.deleteTopics(TopicCollection.ofTopicIds(List.of(id))).all());
            step("deleteTopics by name" + attempt, () -> admin.deleteTopics(List.of("java-spare")).all());
        }
    }

    static void telemetry(
            Map<MetricName, ? extends Metric> metrics,
            java.util.function.Consumer<KafkaMetric> register,
            java.util.function.Consumer<KafkaMetric> unregister,
            Function<Duration, Uuid> instanceId) {
        var metric = (KafkaMetric) metrics.values().iterator().next();
        act("registerMetricForSubscription", () -> register.accept(metric));
        act("unregisterMetricFromSubscription", () -> unregister.accept(metric));
        step("clientInstanceId", () -> instanceId.apply(Duration.ofSeconds(1)) != null);
    }

    static Producer<String, String> newProducer(Map<String, Object> settings) {
        var config = new HashMap<>(settings);
        config.put("bootstrap.servers", bootstrap);
        return watched("KafkaProducer", Producer.class, KafkaProducer.class, new KafkaProducer<>(config, new StringSerializer(), new StringSerializer()));
    }

    static Consumer<String, String> newConsumer(String protocol, String group, String... setting) {
        var config = new HashMap<String, Object>(Map.of("bootstrap.servers", bootstrap, "group.protocol", protocol, "group.id", group));
        config.putAll(Map.of("auto.offset.reset", "earliest", "enable.auto.commit", false, "isolation.level", "read_committed", "fetch.max.wait.ms", 20));
        if (setting.length > 0) {
            config.put(setting[0], setting[1]);
        }

        var client = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        return watched("KafkaConsumer " + protocol, Consumer.class, KafkaConsumer.class, client);
    }

    /** Wraps a client, to note which public methods of its class are called. */
    @SuppressWarnings("unchecked")
    static <T> T watched(String title, Class<?> api, Class<?> implementation, T client) {
        var names = uncalled.computeIfAbsent(title, _ -> {
            var methods = Arrays.stream(implementation.getMethods());
            var own = methods.filter(it -> it.getDeclaringClass() != Object.class && !Modifier.isStatic(it.getModifiers()));
            return new TreeSet<>(own.map(Method::getName).toList());
        });

        return (T) Proxy.newProxyInstance(api.getClassLoader(), new Class<?>[] {api}, (_, method, arguments) -> {
            names.remove(method.getName());
            try {
                return method.invoke(client, arguments);
            } catch (InvocationTargetException error) {
                throw error.getCause();
            }
        });
    }

    static Future<Void> setConfig(ConfigResource resource, String name, String value) {
        var change = new AlterConfigOp(new ConfigEntry(name, value), AlterConfigOp.OpType.SET);
        return admin.incrementalAlterConfigs(Map.of(resource, List.of(change))).all();
    }

    /** Waits until the metadata changes so far are in force, by making two more and waiting until they are visible. */
    static void settle() throws Exception {
        var entity = new ClientQuotaEntity(Map.of(ClientQuotaEntity.CLIENT_ID, "java-barrier"));
        for (var rate : List.of(1.0, 2.0)) {
            admin.alterClientQuotas(List.of(new ClientQuotaAlteration(entity, List.of(new ClientQuotaAlteration.Op("producer_byte_rate", rate))))).all().get();
            while (!Map.of("producer_byte_rate", rate).equals(admin.describeClientQuotas(ClientQuotaFilter.all()).entities().get().get(entity))) {
                Thread.onSpinWait();
            }
        }
    }

    /** Polls until `count` records have arrived, or the time is up. */
    static Set<String> read(Function<Duration, ConsumerRecords<String, String>> poll, int count) {
        var records = new TreeSet<String>();
        var deadline = System.nanoTime() + WAIT.toNanos();
        while (records.size() < count && System.nanoTime() < deadline) {
            for (var it : poll.apply(Duration.ofMillis(50))) {
                records.add(it.partition() + "/" + it.offset() + ":" + it.value() + it.deliveryCount().map(number -> "#" + number).orElse(""));
            }
        }
        return records;
    }

    static void act(String name, Action action) {
        step(name, () -> {
            action.run();
            return null;
        });
    }

    static void step(String name, Callable<?> call) {
        String outcome;
        try {
            Object result = call.call();
            outcome = text(result instanceof Future<?> future ? future.get() : result);
        } catch (Exception error) {
            Throwable cause = error;
            while ((cause instanceof ExecutionException || cause.getClass() == KafkaException.class) && cause.getCause() != null) {
                cause = cause.getCause();
            }
            outcome = cause.getClass().getSimpleName();
        }
        System.out.println(section + ": " + name + "\t" + outcome);
    }

    /** Formats a result, with sets and maps in a fixed order. */
    static String text(Object value) {
        return switch (value) {
            case Map<?, ?> map -> each(map.entrySet(), it -> it.getKey() + "=" + text(it.getValue())).toString();
            case Set<?> set -> each(set, EveryMethod::text).toString();
            case null, default -> String.valueOf(value);
        };
    }

    static <T> Set<String> each(Collection<T> items, Function<T, Object> summary) {
        return new TreeSet<>(items.stream().map(it -> String.valueOf(summary.apply(it))).toList());
    }

    static <K, V> Map<K, Object> values(Map<K, V> map, Function<V, Object> summary) {
        var summaries = new HashMap<K, Object>();
        map.forEach((key, value) -> summaries.put(key, value == null ? null : summary.apply(value)));
        return summaries;
    }

    /** Keeps the items that this program has created. */
    static Set<String> own(Collection<?> items) {
        return new TreeSet<>(items.stream().map(String::valueOf).filter(it -> it.startsWith("java-")).toList());
    }
}
