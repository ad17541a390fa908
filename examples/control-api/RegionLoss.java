// Kills a Region through the control API, and decrypts in another one. It needs only the JDK. The
// AWS CLI stands in for the application under test.
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.file.Files;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.regex.Pattern;

public class RegionLoss {
    static final URI BASE = URI.create(System.getenv("MERIDIAN_CONTROL_URL"));
    static final HttpClient HTTP = HttpClient.newHttpClient();
    static final Map<String, String> VARIABLES = new HashMap<>(Map.of("AWS_MAX_ATTEMPTS", "1"));

    public static void main(String[] arguments) throws Exception {
        // A project with a JSON library would use that.
        Pattern.compile("\"(AWS_\\w+)\":\"([^\"]*)\"")
                .matcher(control("GET", "/v1/environment?host=" + BASE.getHost(), ""))
                .results()
                .forEach(variable -> VARIABLES.put(variable.group(1), variable.group(2)));

        var key = kms("us-east-1", "KeyMetadata.KeyId", "create-key", "--multi-region").orElseThrow();
        kms("us-east-1", "ReplicaKeyMetadata.Arn", "replicate-key", "--key-id", key, "--replica-region", "eu-west-1")
                .orElseThrow();
        var enabled = Optional.of("Enabled");
        for (int tries = 0; !enabled.equals(kms("eu-west-1", "KeyMetadata.KeyState", "describe-key", "--key-id", key)); tries++) {
            check(tries < 60, "the replica is enabled");
        }
        var file = Files.writeString(Files.createTempFile("region-loss", null), "hello");
        var blob = "fileb://" + file;
        var ciphertext = kms("us-east-1", "CiphertextBlob", "encrypt", "--key-id", key, "--plaintext", blob);
        Files.write(file, Base64.getDecoder().decode(ciphertext.orElseThrow()));

        control("POST", "/v1/faults", "{\"fault\": \"kill\", \"target\": \"us-east-1\"}");
        try {
            check(kms("us-east-1", "Plaintext", "decrypt", "--ciphertext-blob", blob).isEmpty(), "the Region is down");
            var plaintext = kms("eu-west-1", "Plaintext", "decrypt", "--ciphertext-blob", blob).orElseThrow();
            check(new String(Base64.getDecoder().decode(plaintext)).equals("hello"), "the replica decrypts");
        } finally {
            control("DELETE", "/v1/faults", "");
            Files.delete(file);
        }
    }

    static String control(String method, String path, String body) throws Exception {
        var request = HttpRequest.newBuilder(BASE.resolve(path))
                .header("Authorization", "Bearer " + System.getenv("MERIDIAN_CONTROL_TOKEN"))
                .method(method, BodyPublishers.ofString(body));
        var response = HTTP.send(request.build(), BodyHandlers.ofString());
        check(response.statusCode() == 200, method + " " + path + " succeeds: " + response.body());
        return response.body();
    }

    /** Returns one field of the response, or nothing if the request fails. */
    static Optional<String> kms(String region, String field, String... words) throws Exception {
        var command = new ProcessBuilder("aws", "--region", region, "--query", field, "--output", "text", "kms");
        command.command().addAll(List.of(words));
        command.environment().keySet().removeIf(name -> name.startsWith("AWS_"));
        command.environment().putAll(VARIABLES);
        var process = command.redirectError(ProcessBuilder.Redirect.INHERIT).start();
        var output = new String(process.getInputStream().readAllBytes()).strip();
        return process.waitFor() == 0 ? Optional.of(output) : Optional.empty();
    }

    static void check(boolean holds, String expectation) {
        if (!holds) {
            throw new AssertionError("expected that " + expectation);
        }
    }
}
