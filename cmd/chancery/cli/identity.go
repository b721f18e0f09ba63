package cli

import (
	"context"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
)

// domainTimeout bounds the call for a server's trust domain.
const domainTimeout = 10 * time.Second

// FullID returns the SPIFFE ID that an argument names. A path is in the current trust domain of the server, whose admin
// address is needed only then.
func FullID(ctx context.Context, arg string, address func(context.Context) (string, error)) (string, error) {
	if err := client.CheckID(arg); err != nil || !strings.HasPrefix(arg, "/") {
		return arg, err
	}
	who, err := Call(ctx, address, domainTimeout, adminv1.NewAccessClient, adminv1.AccessClient.WhoAmI,
		new(adminv1.WhoAmIRequest))
	if err != nil {
		return "", err
	}
	return client.FullID(arg, who.GetTrustDomain()), nil
}
