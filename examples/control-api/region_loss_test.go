// Kills a Region through the control API, and decrypts in another one.
package regionloss

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/kms"
	"github.com/aws/smithy-go"
)

const (
	homeRegion  = "us-east-1"
	otherRegion = "eu-west-1"
	timeout     = 2 * time.Minute
)

func TestCiphertextOutlivesItsRegion(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	api := newControlAPI(t)
	home, other := api.kmsClient(homeRegion), api.kmsClient(otherRegion)

	keyID := createReplicatedKey(ctx, t, home, other)
	encrypted, err := home.Encrypt(ctx, &kms.EncryptInput{KeyId: keyID, Plaintext: []byte("hello")})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { api.request(http.MethodDelete, "/v1/faults", "") })
	api.request(http.MethodPost, "/v1/faults", `{"fault": "kill", "target": "`+homeRegion+`"}`)

	decrypted, err := decryptWithFailover(ctx, encrypted.CiphertextBlob, home, other)
	if err != nil {
		t.Fatal(err)
	}
	if string(decrypted.Plaintext) != "hello" {
		t.Errorf("plaintext = %q, want %q", decrypted.Plaintext, "hello")
	}
	if arn := aws.ToString(decrypted.KeyId); !strings.Contains(arn, otherRegion) {
		t.Errorf("key = %s, want the replica in %s", arn, otherRegion)
	}
}

// decryptWithFailover stands in for the application under test.
func decryptWithFailover(ctx context.Context, ciphertext []byte, home, other *kms.Client) (*kms.DecryptOutput, error) {
	input := &kms.DecryptInput{CiphertextBlob: ciphertext}
	output, err := home.Decrypt(ctx, input)
	var apiErr smithy.APIError
	if errors.As(err, &apiErr) && apiErr.ErrorCode() == "ServiceUnavailableException" {
		return other.Decrypt(ctx, input)
	}
	return output, err
}

// createReplicatedKey returns the id of a new key, once its replica is enabled.
func createReplicatedKey(ctx context.Context, t *testing.T, home, other *kms.Client) *string {
	t.Helper()
	key, err := home.CreateKey(ctx, &kms.CreateKeyInput{MultiRegion: aws.Bool(true)})
	if err != nil {
		t.Fatal(err)
	}
	keyID := key.KeyMetadata.KeyId
	_, err = home.ReplicateKey(ctx, &kms.ReplicateKeyInput{KeyId: keyID, ReplicaRegion: aws.String(otherRegion)})
	if err != nil {
		t.Fatal(err)
	}
	for {
		replica, err := other.DescribeKey(ctx, &kms.DescribeKeyInput{KeyId: keyID})
		if err == nil && replica.KeyMetadata.Enabled {
			return keyID
		}
		if ctx.Err() != nil {
			t.Fatalf("the replica is not enabled after %v: %v", timeout, err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// controlAPI is a client of the control API that fails the test on any error.
type controlAPI struct {
	t    *testing.T
	base *url.URL
}

func newControlAPI(t *testing.T) controlAPI {
	t.Helper()
	base, err := url.Parse(os.Getenv("MERIDIAN_CONTROL_URL"))
	if err != nil || base.Host == "" {
		t.Fatal(`MERIDIAN_CONTROL_URL is not a URL: run eval "$(meridian local env)"`)
	}
	return controlAPI{t: t, base: base}
}

// request returns the body of the response.
func (api controlAPI) request(method, path, body string) []byte {
	t := api.t
	t.Helper()
	request, err := http.NewRequest(method, strings.TrimSuffix(api.base.String(), "/")+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Authorization", "Bearer "+os.Getenv("MERIDIAN_CONTROL_TOKEN"))
	client := http.Client{Timeout: timeout}
	response, err := client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	result, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	if response.StatusCode != http.StatusOK {
		t.Fatalf("%s %s: %s: %s", method, path, response.Status, result)
	}
	return result
}

// kmsClient returns a client that does not retry, so that it reports a lost Region at once.
func (api controlAPI) kmsClient(region string) *kms.Client {
	api.t.Helper()
	var env map[string]string
	body := api.request(http.MethodGet, "/v1/environment?host="+url.QueryEscape(api.base.Hostname()), "")
	if err := json.Unmarshal(body, &env); err != nil {
		api.t.Fatal(err)
	}
	return kms.New(kms.Options{
		Region:      region,
		Retryer:     aws.NopRetryer{},
		Credentials: credentials.NewStaticCredentialsProvider(env["AWS_ACCESS_KEY_ID"], env["AWS_SECRET_ACCESS_KEY"], ""),
		// Debian 12's SDK predates BaseEndpoint, which later versions prefer.
		EndpointResolver: kms.EndpointResolverFromURL(env["AWS_ENDPOINT_URL_KMS"]),
	})
}
