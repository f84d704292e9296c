import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.StringReader;
import java.net.URI;
import java.net.URLDecoder;
import java.net.URLEncoder;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.time.OffsetDateTime;
import java.time.format.DateTimeFormatter;
import java.util.Base64;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Properties;
import java.util.Set;
import java.util.StringJoiner;
import java.util.TreeMap;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;
import javax.security.auth.callback.Callback;
import javax.security.auth.callback.UnsupportedCallbackException;
import javax.security.auth.login.AppConfigurationEntry;
import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerToken;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallback;
import org.apache.kafka.common.security.oauthbearer.internals.secured.BasicOAuthBearerToken;

/**
 * Makes a Kafka listener accept the OAUTHBEARER tokens of Amazon MSK's IAM login, as the user "link".
 *
 * <p>The system property iam.keys names a properties file, which every login reads again. It has the "region", and for each
 * key "ID.secret" and perhaps "ID.token".
 */
public class IamLoginHandler implements AuthenticateCallbackHandler {
    @Override
    public void configure(Map<String, ?> configs, String mechanism, List<AppConfigurationEntry> entries) {}

    @Override
    public void close() {}

    @Override
    public void handle(Callback[] callbacks) throws IOException, UnsupportedCallbackException {
        for (Callback callback : callbacks) {
            if (!(callback instanceof OAuthBearerValidatorCallback)) {
                throw new UnsupportedCallbackException(callback);
            }

            OAuthBearerValidatorCallback validation = (OAuthBearerValidatorCallback) callback;
            try {
                validation.token(verify(validation.tokenValue()));
            } catch (GeneralSecurityException error) {
                validation.error("invalid_token", null, null);
            }
        }
    }

    private static OAuthBearerToken verify(String token) throws IOException, GeneralSecurityException {
        Properties keys = new Properties();
        keys.load(new StringReader(Files.readString(Path.of(System.getProperty("iam.keys")))));
        String region = keys.getProperty("region");

        URI url = URI.create(new String(Base64.getUrlDecoder().decode(token), UTF_8));
        Map<String, String> parameters = new TreeMap<>();
        for (String pair : url.getRawQuery().split("&")) {
            String[] parts = pair.split("=", 2);
            parameters.put(parts[0], URLDecoder.decode(parts[1], UTF_8));
        }
        String signature = parameters.remove("X-Amz-Signature");
        parameters.remove("User-Agent");

        String id = parameters.get("X-Amz-Credential").split("/")[0];
        String secret = keys.getProperty(id + ".secret");
        require(secret != null && "kafka-cluster:Connect".equals(parameters.get("Action")));
        require(Objects.equals(keys.getProperty(id + ".token"), parameters.get("X-Amz-Security-Token")));

        String time = parameters.get("X-Amz-Date");
        long signedAt = OffsetDateTime.parse(time, DateTimeFormatter.ofPattern("yyyyMMdd'T'HHmmssX")).toInstant().toEpochMilli();
        require(Math.abs(System.currentTimeMillis() - signedAt) < 60_000);

        StringJoiner query = new StringJoiner("&");
        parameters.forEach((name, value) -> query.add(name + "=" + URLEncoder.encode(value, UTF_8)));
        String request = String.join("\n", "GET", "/", query.toString(), "host:kafka." + region + ".amazonaws.com", "", "host", sha256(""));
        String scope = time.substring(0, 8) + "/" + region + "/kafka-cluster/aws4_request";

        byte[] key = ("AWS4" + secret).getBytes(UTF_8);
        for (String part : scope.split("/")) {
            key = hmac(key, part);
        }
        byte[] expected = hmac(key, String.join("\n", "AWS4-HMAC-SHA256", time, scope, sha256(request)));
        require(HexFormat.of().formatHex(expected).equals(signature));

        System.out.println("IAM login of " + id);
        long expiry = signedAt + 1000 * Long.parseLong(parameters.get("X-Amz-Expires"));
        return new BasicOAuthBearerToken(token, Set.of(), expiry, "link", signedAt);
    }

    private static void require(boolean condition) throws GeneralSecurityException {
        if (!condition) {
            throw new GeneralSecurityException();
        }
    }

    private static String sha256(String text) throws GeneralSecurityException {
        return HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(text.getBytes(UTF_8)));
    }

    private static byte[] hmac(byte[] key, String text) throws GeneralSecurityException {
        Mac mac = Mac.getInstance("HmacSHA256");
        mac.init(new SecretKeySpec(key, "HmacSHA256"));
        return mac.doFinal(text.getBytes(UTF_8));
    }
}
