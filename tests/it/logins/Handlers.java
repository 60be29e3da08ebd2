import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.net.URI;
import java.net.URLDecoder;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.time.Instant;
import java.time.format.DateTimeFormatter;
import java.util.Base64;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Collectors;

import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;
import javax.security.auth.callback.Callback;
import javax.security.auth.callback.UnsupportedCallbackException;
import javax.security.auth.login.AppConfigurationEntry;

import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerExtensionsValidatorCallback;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallback;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler;
import org.apache.kafka.common.security.oauthbearer.internals.secured.BasicOAuthBearerToken;

/** The callback handlers of the login tests. */
public final class Handlers {
    private Handlers() { }

    /** A login handler that the worker does not know. */
    public static final class Custom extends OAuthBearerLoginCallbackHandler { }

    /** Kafka's JWT validator. Like Confluent Cloud, it also requires a SASL extension. */
    public static final class OAuthValidator extends OAuthBearerValidatorCallbackHandler {
        @Override
        public void handle(Callback[] callbacks) throws IOException, UnsupportedCallbackException {
            super.handle(callbacks);
            if (callbacks[0] instanceof OAuthBearerExtensionsValidatorCallback callback
                    && !"lkc-1".equals(callback.inputExtensions().map().get("logicalCluster"))) {
                callback.error("logicalCluster", "unknown cluster");
            }
        }
    }

    /**
     * Verifies the presigned URL in an Amazon MSK token, and appends the token to a file. It accepts a token for 15
     * seconds instead of 15 minutes.
     */
    public static final class MskValidator implements AuthenticateCallbackHandler {
        private static final long LIFETIME_MS = 15_000;
        private static final DateTimeFormatter DATE = DateTimeFormatter.ofPattern("yyyyMMdd'T'HHmmssX");

        private Map<String, ?> options;

        @Override
        public void configure(Map<String, ?> configs, String mechanism, List<AppConfigurationEntry> modules) {
            options = modules.get(0).getOptions();
        }

        @Override
        public void handle(Callback[] callbacks) throws IOException, UnsupportedCallbackException {
            if (!(callbacks[0] instanceof OAuthBearerValidatorCallback callback)) {
                throw new UnsupportedCallbackException(callbacks[0]);
            }
            String token = callback.tokenValue();
            URI url = URI.create(new String(Base64.getUrlDecoder().decode(token), UTF_8));
            Map<String, String> parameters = new TreeMap<>();
            for (String parameter : url.getRawQuery().split("&")) {
                String[] parts = parameter.split("=", 2);
                parameters.put(parts[0], parts[1]);
            }
            parameters.remove("User-Agent");
            String signature = parameters.remove("X-Amz-Signature");
            long expiry = DATE.parse(parameters.get("X-Amz-Date"), Instant::from).toEpochMilli() + LIFETIME_MS;
            if (expiry <= System.currentTimeMillis() || !sign(url.getHost(), parameters).equals(signature)) {
                callback.error("invalid_token", null, null);
                return;
            }
            Path journal = Path.of((String) options.get("journal"));
            Files.writeString(journal, token + "\n", StandardOpenOption.CREATE, StandardOpenOption.APPEND);
            callback.token(new BasicOAuthBearerToken(token, Set.of(), expiry, "msk", null));
        }

        /** Computes AWS Signature Version 4 for query parameters that are sorted and encoded. */
        private String sign(String host, Map<String, String> parameters) throws IOException {
            String query = parameters.entrySet().stream().map(Object::toString).collect(Collectors.joining("&"));
            String scope = URLDecoder.decode(parameters.get("X-Amz-Credential"), UTF_8).split("/", 2)[1];
            try {
                String request = "GET\n/\n" + query + "\nhost:" + host + "\n\nhost\n" + hash("");
                String text = "AWS4-HMAC-SHA256\n" + parameters.get("X-Amz-Date") + "\n" + scope + "\n" + hash(request);
                byte[] result = ("AWS4" + options.get("secretKey")).getBytes(UTF_8);
                for (String input : (scope.replace('/', '|') + "|" + text).split("\\|")) {
                    Mac mac = Mac.getInstance("HmacSHA256");
                    mac.init(new SecretKeySpec(result, mac.getAlgorithm()));
                    result = mac.doFinal(input.getBytes(UTF_8));
                }
                return HexFormat.of().formatHex(result);
            } catch (GeneralSecurityException error) {
                throw new IOException(error);
            }
        }

        private static String hash(String text) throws GeneralSecurityException {
            return HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(text.getBytes(UTF_8)));
        }

        @Override
        public void close() { }
    }
}
