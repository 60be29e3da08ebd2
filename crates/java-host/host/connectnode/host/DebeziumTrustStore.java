package connectnode.host;

import java.io.ByteArrayInputStream;
import java.io.File;
import java.io.IOException;
import java.io.OutputStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.MessageDigest;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.Map;

import org.apache.kafka.connect.errors.ConnectException;

/** Converts a PEM file for Debezium's MySQL and MariaDB connectors, whose log client reads only Java's stores. */
final class DebeziumTrustStore {
    private static final String SETTING = "database.ssl.truststore";
    private static final String PASSWORD_SETTING = "database.ssl.truststore.password";
    /** The store holds only public certificates. */
    private static final String PASSWORD = "changeit";
    private static final long PEM_BYTES_MAX = 4 << 20;

    private static Path directory;

    private DebeziumTrustStore() { }

    /** Sets the directory for the converted stores, which the worker removes with this JVM. */
    static synchronized void setDirectory(Path privateDirectory) {
        directory = privateDirectory;
    }

    /** Returns a copy of the configuration of a connector or task, with a JKS store in place of a PEM file. */
    static Map<String, String> convert(Object plugin, Map<String, String> config) {
        Map<String, String> converted = new HashMap<>(config);

        String path = config.get(SETTING);
        if (path == null || !plugin.getClass().getName().matches("io\\.debezium\\.connector\\.(mysql|mariadb)\\..*")) {
            return converted;
        }

        // The connector reports an unusable file if it needs one.
        File file = new File(path);
        if (!file.isFile() || !file.canRead() || file.length() > PEM_BYTES_MAX) {
            return converted;
        }

        try {
            byte[] content = Files.readAllBytes(file.toPath());

            if (new String(content, StandardCharsets.ISO_8859_1).contains("-----BEGIN CERTIFICATE-----")) {
                converted.put(SETTING, write(content).toString());
                converted.put(PASSWORD_SETTING, PASSWORD);
            }
        } catch (IOException | GeneralSecurityException error) {
            throw new ConnectException(SETTING + ": cannot load the certificates in " + path + ": " + error, error);
        }

        return converted;
    }

    /** The content determines the name, so that restarts add no files. */
    private static synchronized Path write(byte[] pem) throws IOException, GeneralSecurityException {
        KeyStore store = KeyStore.getInstance("JKS");
        store.load(null, null);

        CertificateFactory factory = CertificateFactory.getInstance("X.509");
        for (Certificate certificate : factory.generateCertificates(new ByteArrayInputStream(pem))) {
            store.setCertificateEntry("authority-" + store.size(), certificate);
        }

        Path pending = directory.resolve("pending.jks");
        try (OutputStream output = Files.newOutputStream(pending)) {
            store.store(output, PASSWORD.toCharArray());
        }

        String digest = HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(pem));
        return Files.move(pending, directory.resolve(digest + ".jks"), StandardCopyOption.ATOMIC_MOVE);
    }
}
