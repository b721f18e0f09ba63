package proof

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"

	"github.com/chancery-project/chancery/internal/infile"
)

// InstanceIdentity requests the signed instance identity document of this EC2 instance, by IMDSv2 only. The variable
// AWS_EC2_METADATA_SERVICE_ENDPOINT overrides the metadata service's address.
func InstanceIdentity(ctx context.Context) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, httpTimeout)
	defer cancel()
	endpoint := strings.TrimSuffix(cmp.Or(os.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"), "http://169.254.169.254"), "/")
	token, err := askMetadata(ctx, http.MethodPut, endpoint+"/latest/api/token",
		"X-aws-ec2-metadata-token-ttl-seconds", "60")
	if err != nil {
		return nil, fmt.Errorf("requesting a session token from the EC2 metadata service (a container needs a hop "+
			"limit of 2): %w", err)
	}
	encoded, err := askMetadata(ctx, http.MethodGet, endpoint+"/latest/dynamic/instance-identity/rsa2048",
		"X-aws-ec2-metadata-token", token)
	if err != nil {
		return nil, fmt.Errorf("requesting the instance identity document: %w", err)
	}
	signed, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil || len(signed) == 0 {
		return nil, errors.New("the EC2 metadata service sent an instance identity document that is not base64")
	}
	return signed, nil
}

// askMetadata uses no proxy and follows no redirect, because either would disclose a credential.
func askMetadata(ctx context.Context, method, url, header, value string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, method, url, nil)
	if err != nil {
		return "", err
	}
	request.Header.Set(header, value)
	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s answered with status %d", url, response.StatusCode)
	}
	body, err := infile.ReadAll("the response of "+url, response.Body, 2*maxInstanceIdentity)
	return strings.TrimSpace(string(body)), err
}
