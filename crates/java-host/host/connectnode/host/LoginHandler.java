package connectnode.host;

import java.io.DataInputStream;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

import javax.security.auth.callback.Callback;
import javax.security.auth.callback.UnsupportedCallbackException;
import javax.security.auth.login.AppConfigurationEntry;
import javax.security.auth.login.AppConfigurationEntry.LoginModuleControlFlag;

import org.apache.kafka.clients.admin.AdminClientConfig;
import org.apache.kafka.common.config.ConfigException;
import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
import org.apache.kafka.common.security.auth.SaslExtensionsCallback;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerToken;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerTokenCallback;

/**
 * Gets one OAUTHBEARER token from a login callback handler, and exits.
 *
 * <p>The class name, the client settings and the JAAS options arrive on standard input, and the result is one line of
 * JSON on standard output. `crates/java-host/src/login_handler.rs` is the other side.
 */
public final class LoginHandler {
    /** Marks the result, because the JVM and its agents may also write to standard output. */
    private static final String RESULT_PREFIX = "connect-node-login:";

    private LoginHandler() { }

    public static void main(String[] arguments) throws IOException {
        Log.takeOverPrintedText();
        // The handler is configured anew for every token, and would repeat its startup messages each time.
        Loggers.INSTANCE.set(Map.of("", "WARN"));
        DataInputStream in = new DataInputStream(System.in);
        String className = readText(in);
        Map<String, String> settings = readMap(in);
        Map<String, String> options = readMap(in);
        Threads.start("worker watch", LoginHandler::haltWithWorker);
        Map<String, Object> result;
        try {
            result = Map.of("token", logIn(className, settings, options));
        } catch (Throwable error) {
            boolean permanent = error instanceof ConfigException || error instanceof ReflectiveOperationException
                || error instanceof LinkageError || error instanceof ClassCastException;
            result = Map.of("error", Map.of("message", Failure.inOneLine(error), "permanent", permanent));
        }
        String line = "\n" + RESULT_PREFIX + Json.write(result) + "\n";
        new FileOutputStream(FileDescriptor.out).write(line.getBytes(StandardCharsets.UTF_8));
        // The handler may have started threads that never end.
        Runtime.getRuntime().halt(0);
    }

    private static Map<String, Object> logIn(String className, Map<String, String> settings,
            Map<String, String> options) throws Exception {
        AuthenticateCallbackHandler handler =
            Class.forName(className).asSubclass(AuthenticateCallbackHandler.class).getConstructor().newInstance();
        // Handlers expect Kafka's settings with their types and defaults, and other settings as strings.
        Map<String, Object> configs = new HashMap<>(settings);
        configs.putAll(AdminClientConfig.configDef().parse(settings));
        AppConfigurationEntry module =
            new AppConfigurationEntry(OAuthBearerLoginModule.class.getName(), LoginModuleControlFlag.REQUIRED, options);
        handler.configure(configs, OAuthBearerLoginModule.OAUTHBEARER_MECHANISM, List.of(module));
        OAuthBearerTokenCallback callback = new OAuthBearerTokenCallback();
        handler.handle(new Callback[] {callback});
        OAuthBearerToken token = callback.token();
        if (token == null) {
            throw new IOException("no token: " + callback.errorCode() + ": " + callback.errorDescription());
        }
        return Map.of("value", token.value(), "expires_at_ms", token.lifetimeMs(),
            "principal", String.valueOf(token.principalName()), "extensions", extensions(handler));
    }

    private static Map<String, String> extensions(AuthenticateCallbackHandler handler) throws IOException {
        SaslExtensionsCallback callback = new SaslExtensionsCallback();
        try {
            handler.handle(new Callback[] {callback});
            return callback.extensions().map();
        } catch (UnsupportedCallbackException unsupported) {
            return Map.of();
        }
    }

    /** The worker keeps standard input open until it has the result, or until it dies. */
    private static void haltWithWorker() {
        try {
            System.in.read();
        } catch (IOException closed) {
            // This means the same as the end of the input.
        }
        Runtime.getRuntime().halt(1);
    }

    private static Map<String, String> readMap(DataInputStream in) throws IOException {
        Map<String, String> map = new HashMap<>();
        for (int remaining = in.readInt(); remaining > 0; remaining--) {
            map.put(readText(in), readText(in));
        }
        return map;
    }

    private static String readText(DataInputStream in) throws IOException {
        return new String(in.readNBytes(in.readInt()), StandardCharsets.UTF_8);
    }
}
