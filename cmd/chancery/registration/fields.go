package registration

import (
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
)

// fields holds the flags that describe a registration.
type fields struct {
	values      adminv1.CreateRegistrationRequest
	ttl, jwtTTL time.Duration
}

// fieldOfFlag pairs each flag with its field of the request.
var fieldOfFlag = [][2]string{
	{"id", "spiffe_id"}, {"machine", "machine"}, {"group", "group"}, {"selector", "selectors"}, {"hint", "hint"},
	{"dns-name", "dns_names"}, {"common-name", "common_name"}, {"ttl", "ttl_seconds"}, {"jwt-ttl", "jwt_ttl_seconds"},
	{"probe", "probes"}, {"keys-in-memory", "keys_in_memory"}, {"key-type", "key_type"},
}

func (f *fields) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	q := &f.values
	flags.StringVar(&q.SpiffeId, "id", "", "SPIFFE ID to give, or its path")
	flags.StringVar(&q.Machine, "machine", "", "name of the machine that runs the workload")
	flags.StringVar(&q.Group, "group", "", "group of the machines that run the workload")
	flags.StringArrayVar(&q.Selectors, "selector", nil, "condition on the process, as TYPE:VALUE (repeatable)")
	flags.StringVar(&q.Hint, "hint", "", "label by which a workload with several SVIDs chooses one")
	flags.StringSliceVar(&q.DnsNames, "dns-name", nil, "DNS name to add to the certificate (repeatable)")
	flags.StringVar(&q.CommonName, "common-name", "",
		"common name of the certificate (default: as the server's defaultCommonName says)")
	flags.StringVar(&q.KeyType, "key-type", "",
		"key type of X.509-SVIDs: p256, p384 or rsa (default: one that the server's profile accepts)")
	cli.AddDuration(cmd, &f.ttl, "ttl", 0, "lifetime of X.509-SVIDs (default: the server's profile.defaultTTL)")
	cli.AddDuration(cmd, &f.jwtTTL, "jwt-ttl", 0, "lifetime of JWT-SVIDs (default: the server's jwt.ttl)")
	flags.StringArrayVar(&q.Probes, "probe", nil,
		"where the workload listens, as [tls|postgres|mysql://][HOST:]PORT; its agent tests it before a rotation "+
			"switches the chain (repeatable)")
	flags.BoolVar(&q.KeysInMemory, "keys-in-memory", false,
		"the workload never stores its key, so rotations stop waiting for a process when it exits")
}

// request returns the values of the flags.
func (f *fields) request(cmd *cobra.Command) (*adminv1.CreateRegistrationRequest, error) {
	if f.ttl%time.Second != 0 || f.jwtTTL%time.Second != 0 {
		return nil, fmt.Errorf("registration %s: --ttl and --jwt-ttl must be whole seconds", cmd.Name())
	}
	q := &f.values
	q.TtlSeconds = int64(f.ttl / time.Second)
	q.JwtTtlSeconds = int64(f.jwtTTL / time.Second)
	q.DnsNames = slices.DeleteFunc(q.DnsNames, func(name string) bool { return name == "" })
	return q, nil
}

// changedFields returns the fields whose flags were given.
func changedFields(cmd *cobra.Command) (names []string) {
	for _, pair := range fieldOfFlag {
		if cmd.Flags().Changed(pair[0]) {
			names = append(names, pair[1])
		}
	}
	return names
}
