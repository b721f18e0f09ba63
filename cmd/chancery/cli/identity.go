package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/trust"
)

// domainTimeout bounds the call for a server's trust domain.
const domainTimeout = 10 * time.Second

// IsID reports whether an argument is meant as a SPIFFE ID or as its path.
func IsID(arg string) bool { return strings.HasPrefix(arg, "spiffe:") || strings.HasPrefix(arg, "/") }

// CheckID validates a SPIFFE ID or its path, which needs no server.
func CheckID(arg string) error {
	if !strings.HasPrefix(arg, "/") {
		_, err := trust.ParseID(arg)
		return err
	}
	if _, err := trust.ParseID("spiffe://trust-domain" + arg); err != nil {
		return fmt.Errorf("invalid path of a SPIFFE ID: %w", err)
	}
	return nil
}

// FullID returns the SPIFFE ID that an argument names. A path is in the current trust domain of the server, whose admin
// address is needed only then.
func FullID(ctx context.Context, arg string, address func(context.Context) (string, error)) (string, error) {
	if err := CheckID(arg); err != nil || !strings.HasPrefix(arg, "/") {
		return arg, err
	}
	who, err := Call(ctx, address, domainTimeout, adminv1.NewAccessClient, adminv1.AccessClient.WhoAmI,
		new(adminv1.WhoAmIRequest))
	if err != nil {
		return "", err
	}
	return "spiffe://" + who.GetTrustDomain() + arg, nil
}
