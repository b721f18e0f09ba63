package proof

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"

	"cloud.google.com/go/compute/metadata"

	"github.com/chancery-project/chancery/internal/infile"
)

// FileToken reads an OIDC token from a file.
func FileToken(path string) (string, error) {
	return readFile(path, func(data []byte) (string, error) {
		token, err := infile.Text(data)
		if err != nil {
			return "", err
		}
		return cleanToken(token)
	})
}

// GCEToken requests an ID token of the VM's service account, with the claims about the instance, from the metadata
// server. It retries until ctx is done. The variable GCE_METADATA_HOST overrides that server's address.
func GCEToken(ctx context.Context, audience string) (string, error) {
	query := url.Values{"audience": {audience}, "format": {"full"}}.Encode()
	path := "instance/service-accounts/default/identity?" + query
	client := metadata.NewClient(&http.Client{Transport: singleAttempt{}})
	token, err := retry(ctx, func(ctx context.Context) (string, error) { return client.GetWithContext(ctx, path) })
	if _, ok := errors.AsType[metadata.NotDefinedError](err); ok {
		return "", errors.New("the GCE metadata server has no ID token; attach a service account to the VM")
	}
	if err != nil {
		return "", fmt.Errorf("requesting an ID token from the GCE metadata server: %w", err)
	}
	return cleanToken(token)
}

// singleAttempt is a transport that keeps Google's client from retrying transient failures, because that client would
// report only the deadline when time runs out. The function retry repeats them instead. It uses no proxy.
type singleAttempt struct{}

func (singleAttempt) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	if err == nil && busy(response.StatusCode) {
		response.Body.Close()
		err = fmt.Errorf("status %d (the server is throttling or failing)", response.StatusCode)
	}
	if err != nil {
		return nil, connectionError{errors.New(err.Error())} // hide the cause, which the client would retry
	}
	return response, nil
}

// GitHubToken requests an ID token of the running GitHub Actions job. It retries until ctx is done.
func GitHubToken(ctx context.Context, audience string) (string, error) {
	u, err := url.Parse(os.Getenv("ACTIONS_ID_TOKEN_REQUEST_URL"))
	secret := os.Getenv("ACTIONS_ID_TOKEN_REQUEST_TOKEN")
	if err != nil || u.Host == "" || secret == "" {
		return "", errors.New("ACTIONS_ID_TOKEN_REQUEST_URL or its token is not set; give the job the permission " +
			"id-token: write")
	}
	query := u.Query()
	query.Set("audience", audience)
	u.RawQuery = query.Encode()
	github := newClient(nil)
	github.Header = http.Header{"Authorization": {"Bearer " + secret}}
	data, err := retry(ctx, func(ctx context.Context) ([]byte, error) { return github.Get(ctx, u.String()) })
	if err != nil {
		return "", fmt.Errorf("requesting an ID token from GitHub Actions: %w", err)
	}
	var response struct{ Value string }
	if json.Unmarshal(data, &response) != nil {
		return "", errors.New("requesting an ID token from GitHub Actions: the response is not JSON")
	}
	return cleanToken(response.Value)
}

// cleanToken removes white space, including line wrapping, and the quotes that jq leaves.
func cleanToken(s string) (string, error) {
	token := strings.Trim(strings.Join(strings.Fields(s), ""), `"`)
	if strings.Count(token, ".") != 2 || strings.ContainsAny(token, `{:"`) {
		return "", errors.New("expected only an ID token: three base64url parts separated by dots")
	}
	return token, nil
}
