import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.FieldNamingPolicy;
import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import com.google.gson.annotations.SerializedName;
import com.hivemq.client.mqtt.MqttGlobalPublishFilter;
import com.hivemq.client.mqtt.datatypes.MqttQos;
import com.hivemq.client.mqtt.lifecycle.MqttDisconnectSource;
import com.hivemq.client.mqtt.mqtt5.Mqtt5AsyncClient;
import com.hivemq.client.mqtt.mqtt5.Mqtt5Client;
import com.hivemq.client.mqtt.mqtt5.datatypes.Mqtt5UserProperties;
import com.hivemq.client.mqtt.mqtt5.datatypes.Mqtt5UserProperty;
import com.hivemq.client.mqtt.mqtt5.exceptions.Mqtt5ConnAckException;
import com.hivemq.client.mqtt.mqtt5.exceptions.Mqtt5DisconnectException;
import com.hivemq.client.mqtt.mqtt5.exceptions.Mqtt5PubAckException;
import com.hivemq.client.mqtt.mqtt5.exceptions.Mqtt5SubAckException;
import com.hivemq.client.mqtt.mqtt5.message.connect.Mqtt5Connect;
import com.hivemq.client.mqtt.mqtt5.message.connect.connack.Mqtt5ConnAck;
import com.hivemq.client.mqtt.mqtt5.message.publish.Mqtt5PayloadFormatIndicator;
import com.hivemq.client.mqtt.mqtt5.message.publish.Mqtt5Publish;
import com.hivemq.client.mqtt.mqtt5.message.subscribe.Mqtt5RetainHandling;
import com.hivemq.client.mqtt.mqtt5.message.subscribe.Mqtt5Subscribe;
import com.hivemq.client.mqtt.mqtt5.message.subscribe.Mqtt5Subscription;
import com.hivemq.client.mqtt.mqtt5.message.subscribe.suback.Mqtt5SubAck;
import java.io.BufferedReader;
import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.TrustManagerFactory;

/** The HiveMQ client for MQTT 5 behind the line protocol of {@code ../adapters.py}. */
final class HiveMq {
    record Command(String session, @SerializedName("do") String action) {}

    record Open(
            String host, int port, String ca, boolean websocket, String username, String password, String id, boolean clean,
            Message will, List<String> filters, int qos, long expiry, boolean aliases, Options options) {}

    /** The client chooses subscription identifiers itself, and does not show them. */
    record Options(boolean noLocal, boolean retainAsPublished, int retainHandling) {}

    record Opened(int code, boolean present, List<Integer> granted, String assigned) {}

    record Message(String topic, String payload, int qos, boolean retain, Properties properties) {}

    record Properties(
            Integer payloadFormat, Long expiry, String contentType, String responseTopic, String correlation,
            List<List<String>> user, Long delay) {}

    private static final int ANSWER_SECONDS = 30;
    private static final Gson JSON =
            new GsonBuilder().setFieldNamingPolicy(FieldNamingPolicy.LOWER_CASE_WITH_UNDERSCORES).create();
    private static final PrintStream OUTPUT = new PrintStream(System.out, true, UTF_8);
    private static final Map<String, Mqtt5AsyncClient> SESSIONS = new HashMap<>();

    public static void main(String[] arguments) throws IOException {
        var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            try {
                write(Map.of("answer", carryOut(line)));
            } catch (Exception error) {
                write(Map.of("error", error.toString()));
            }
        }
        System.exit(0);
    }

    private static Object carryOut(String line) throws Exception {
        var command = JSON.fromJson(line, Command.class);
        var client = SESSIONS.get(command.session);
        switch (command.action) {
            case "open":
                return open(command.session, JSON.fromJson(line, Open.class));
            case "publish":
                return publish(client, JSON.fromJson(line, Message.class));
            default:
                await(client.disconnect());
                return 0;
        }
    }

    private static Opened open(String session, Open open) throws Exception {
        var builder = Mqtt5Client.builder().identifier(open.id).serverHost(open.host).serverPort(open.port);
        if (open.ca != null) {
            builder = builder.sslConfig().trustManagerFactory(trusting(open.ca)).applySslConfig();
        }
        if (open.websocket) {
            builder = builder.webSocketWithDefaultConfig();
        }
        var client = builder.addDisconnectedListener(context -> {
            if (context.getSource() == MqttDisconnectSource.SERVER
                    && context.getCause() instanceof Mqtt5DisconnectException got) {
                write(Map.of("session", session, "disconnect", got.getMqttMessage().getReasonCode().getCode()));
            }
        }).buildAsync();
        SESSIONS.put(session, client);
        client.publishes(MqttGlobalPublishFilter.ALL, got -> write(Map.of("session", session, "message", fromLibrary(got))));
        Mqtt5ConnAck connAck;
        try {
            connAck = await(client.connect(connectPacket(open)));
        } catch (Mqtt5ConnAckException refused) {
            return new Opened(refused.getMqttMessage().getReasonCode().getCode(), false, List.of(), null);
        }
        var assigned = connAck.getAssignedClientIdentifier().map(Object::toString).orElse(null);
        return new Opened(0, connAck.isSessionPresent(), open.filters.isEmpty() ? List.of() : subscribe(client, open), assigned);
    }

    private static Mqtt5Connect connectPacket(Open open) {
        var builder = Mqtt5Connect.builder().cleanStart(open.clean).sessionExpiryInterval(open.expiry)
                .simpleAuth().username(open.username).password(open.password.getBytes(UTF_8)).applySimpleAuth();
        // It sends aliases by default.
        if (open.aliases) {
            builder = builder.restrictions().topicAliasMaximum(2).applyRestrictions();
        }
        if (open.will != null) {
            var delay = open.will.properties == null ? null : open.will.properties.delay;
            var will = toLibrary(open.will).asWill().extendAsWill().delayInterval(delay == null ? 0 : delay);
            builder = builder.willPublish(will.build());
        }
        return builder.build();
    }

    private static List<Integer> subscribe(Mqtt5AsyncClient client, Open open) throws Exception {
        var options = open.options == null ? new Options(false, false, 0) : open.options;
        var subscriptions = open.filters.stream().map(filter -> Mqtt5Subscription.builder()
                .topicFilter(filter).qos(MqttQos.fromCode(open.qos)).noLocal(options.noLocal)
                .retainAsPublished(options.retainAsPublished)
                .retainHandling(Mqtt5RetainHandling.fromCode(options.retainHandling)).build());
        Mqtt5SubAck subAck;
        try {
            subAck = await(client.subscribe(Mqtt5Subscribe.builder().addSubscriptions(subscriptions).build()));
        } catch (Mqtt5SubAckException refused) {
            subAck = refused.getMqttMessage();
        }
        return subAck.getReasonCodes().stream().map(reason -> reason.getCode()).toList();
    }

    private static int publish(Mqtt5AsyncClient client, Message message) throws Exception {
        try {
            var error = await(client.publish(toLibrary(message))).getError();
            if (error.isPresent()) {
                throw (Exception) error.get();
            }
            return 0;
        } catch (Mqtt5PubAckException refused) {
            return refused.getMqttMessage().getReasonCode().getCode();
        }
    }

    private static Mqtt5Publish toLibrary(Message message) {
        var builder = Mqtt5Publish.builder().topic(message.topic).payload(HexFormat.of().parseHex(message.payload))
                .qos(MqttQos.fromCode(message.qos)).retain(message.retain);
        var given = message.properties;
        if (given == null) {
            return builder.build();
        }
        builder = builder.contentType(given.contentType).responseTopic(given.responseTopic)
                .correlationData(given.correlation == null ? null : given.correlation.getBytes(UTF_8))
                .payloadFormatIndicator(
                        given.payloadFormat == null ? null : Mqtt5PayloadFormatIndicator.fromCode(given.payloadFormat));
        if (given.expiry != null) {
            builder = builder.messageExpiryInterval(given.expiry);
        }
        if (given.user != null) {
            var user = given.user.stream().map(pair -> Mqtt5UserProperty.of(pair.get(0), pair.get(1))).toList();
            builder = builder.userProperties(Mqtt5UserProperties.of(user));
        }
        return builder.build();
    }

    private static Message fromLibrary(Mqtt5Publish got) {
        var expiry = got.getMessageExpiryInterval();
        var properties = new Properties(
                got.getPayloadFormatIndicator().map(format -> format.getCode()).orElse(null),
                expiry.isPresent() ? Long.valueOf(expiry.getAsLong()) : null,
                got.getContentType().map(Object::toString).orElse(null),
                got.getResponseTopic().map(Object::toString).orElse(null),
                got.getCorrelationData().map(data -> UTF_8.decode(data).toString()).orElse(null),
                got.getUserProperties().asList().stream()
                        .map(pair -> List.of(pair.getName().toString(), pair.getValue().toString())).toList(),
                null);
        var payload = HexFormat.of().formatHex(got.getPayloadAsBytes());
        return new Message(got.getTopic().toString(), payload, got.getQos().getCode(), got.isRetain(), properties);
    }

    private static TrustManagerFactory trusting(String ca) throws GeneralSecurityException, IOException {
        var store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        try (var file = new FileInputStream(ca)) {
            store.setCertificateEntry("ca", CertificateFactory.getInstance("X.509").generateCertificate(file));
        }
        var factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        factory.init(store);
        return factory;
    }

    /** Throws the client's own exception, not the future's wrapper. */
    private static <T> T await(Future<T> future) throws Exception {
        try {
            return future.get(ANSWER_SECONDS, TimeUnit.SECONDS);
        } catch (ExecutionException failed) {
            throw failed.getCause() instanceof Exception cause ? cause : failed;
        }
    }

    private static void write(Map<String, Object> line) {
        OUTPUT.println(JSON.toJson(line));
    }
}
