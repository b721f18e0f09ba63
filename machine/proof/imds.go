package proof

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"os"
	"strings"
	"sync/atomic"

	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/oidc"
)

const metadataVariable = "AWS_EC2_METADATA_SERVICE_ENDPOINT"

// InstanceIdentity requests the signed instance identity document of this EC2 instance, by IMDSv2 only. It retries
// until ctx is done. The variable AWS_EC2_METADATA_SERVICE_ENDPOINT overrides the metadata service's address.
func InstanceIdentity(ctx context.Context) ([]byte, error) {
	endpoint := strings.TrimSuffix(cmp.Or(os.Getenv(metadataVariable), "http://169.254.169.254"), "/")
	if u, err := url.Parse(endpoint); err != nil || u.Host == "" || (u.Scheme != "http" && u.Scheme != "https") {
		return nil, errors.New(metadataVariable + " must be a URL such as http://[fd00:ec2::254]")
	}
	encoded, err := retry(ctx, func(ctx context.Context) (string, error) {
		token, err := sessionToken(ctx, endpoint)
		if err != nil {
			return "", err
		}
		encoded, err := fetchMetadata(ctx, http.MethodGet, endpoint+"/latest/dynamic/instance-identity/rsa2048",
			"X-aws-ec2-metadata-token", token)
		if err != nil {
			return "", fmt.Errorf("requesting the instance identity document%s: %w", statusHint(err), err)
		}
		return encoded, nil
	})
	if err != nil {
		return nil, err
	}
	signed, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil || len(signed) == 0 {
		return nil, errors.New("the EC2 metadata service sent an instance identity document that is not base64")
	}
	return signed, nil
}

// sessionToken requests an IMDSv2 session token. Its error includes the likely cause.
func sessionToken(ctx context.Context, endpoint string) (string, error) {
	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { connected.Store(true) },
	})
	token, err := fetchMetadata(ctx, http.MethodPut, endpoint+"/latest/api/token",
		"X-aws-ec2-metadata-token-ttl-seconds", "60")
	if err == nil {
		return token, nil
	}
	hint := statusHint(err)
	switch {
	case !connected.Load():
		hint = " (it is unreachable)"
	case errors.Is(err, context.DeadlineExceeded): // a low hop limit drops just this response
		hint = " (it does not answer; a container needs a hop limit of 2)"
	}
	return "", fmt.Errorf("requesting a session token from the EC2 metadata service%s: %w", hint, err)
}

// statusHint explains a status of the metadata service, or returns "".
func statusHint(err error) string {
	switch e, ok := errors.AsType[*oidc.StatusError](err); {
	case ok && e.Code == http.StatusForbidden:
		return " (the service may be turned off for this instance)"
	case ok && transient(e):
		return " (the service is throttling or failing)"
	}
	return ""
}

// fetchMetadata makes one request to the metadata service, with one header. It uses no proxy and follows no redirect,
// because either would disclose a credential.
func fetchMetadata(ctx context.Context, method, address, header, value string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, method, address, nil)
	if err != nil {
		return "", err
	}
	request.Header.Set(header, value)
	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return "", connectionError{err}
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return "", &oidc.StatusError{URL: request.URL, Code: response.StatusCode}
	}
	body, err := infile.ReadAll("the response of "+address, response.Body, 2*maxInstanceIdentity)
	return strings.TrimSpace(string(body)), err
}
