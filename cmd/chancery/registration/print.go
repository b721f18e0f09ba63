package registration

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/machine/regfile"
)

// registrationJSON is a registration in JSON output.
type registrationJSON struct {
	ID        string    `json:"id"`
	SPIFFEID  string    `json:"spiffeId"`
	Machine   string    `json:"machine,omitempty"`
	Group     string    `json:"group,omitempty"`
	Selectors []string  `json:"selectors"`
	Hint      string    `json:"hint,omitempty"`
	Created   time.Time `json:"created"`
	Machines  uint32    `json:"machines"`

	DNSNames   []string `json:"dnsNames,omitempty"`
	CommonName string   `json:"commonName,omitempty"`
	TTL        string   `json:"ttl,omitempty"`
	JWTTTL     string   `json:"jwtTTL,omitempty"`

	Probes       []string `json:"probes,omitempty"`
	KeysInMemory bool     `json:"keysInMemory,omitempty"`
	KeyType      string   `json:"keyType,omitempty"`
}

func jsonOf(r *adminv1.RegistrationInfo) registrationJSON {
	return registrationJSON{
		r.GetId(), r.GetSpiffeId(), r.GetMachine(), r.GetGroup(), r.GetSelectors(), r.GetHint(),
		r.GetCreated().AsTime().Truncate(time.Second), r.GetMachines(),
		r.GetDnsNames(), r.GetCommonName(), lifetime(r.GetTtlSeconds()), lifetime(r.GetJwtTtlSeconds()),
		r.GetProbes(), r.GetKeysInMemory(), r.GetKeyType(),
	}
}

func lifetime(seconds int64) string {
	if seconds == 0 {
		return ""
	}
	return (time.Duration(seconds) * time.Second).String()
}

// shortLifetime rewrites a result of lifetime for people, such as "1h" for "1h0m0s".
func shortLifetime(s string) string {
	if d, err := time.ParseDuration(s); err == nil {
		return text.FlagValue(d)
	}
	return s
}

// terms lists the names and lifetimes that are set.
func (v registrationJSON) terms() string {
	var all []string
	for _, term := range [][2]string{
		{"dns", strings.Join(v.DNSNames, ",")}, {"cn", v.CommonName}, {"key", v.KeyType},
		{"ttl", shortLifetime(v.TTL)}, {"jwt-ttl", shortLifetime(v.JWTTTL)}, {"probe", strings.Join(v.Probes, ",")},
	} {
		if term[1] != "" {
			all = append(all, term[0]+"="+term[1])
		}
	}
	if v.KeysInMemory {
		all = append(all, "keys-in-memory")
	}
	return process.Printable(strings.Join(all, " "))
}

func warn(cmd *cobra.Command, warnings ...string) {
	for _, w := range warnings {
		fmt.Fprintf(cmd.ErrOrStderr(), "Warning: %s.\n", process.Printable(w))
	}
}

// unmatched returns a warning if a registration applies to no machine.
func unmatched(v registrationJSON) []string {
	if v.Machines > 0 {
		return nil
	}
	return []string{"no enrolled machine matches " + v.target() + " yet"}
}

func (v registrationJSON) target() string {
	return regfile.Target{Machine: v.Machine, Group: v.Group}.String()
}

func (v registrationJSON) selectors() string {
	return process.Printable(strings.Join(v.Selectors, " "))
}

func (v registrationJSON) String() string {
	text := fmt.Sprintf("%s for %s on %s", v.SPIFFEID, v.selectors(), v.target())
	if terms := v.terms(); terms != "" {
		text += ", with " + terms
	}
	return text
}

func printCreated(out io.Writer, format string, v registrationJSON, existed bool) error {
	message := "Created registration %s: %s.\n"
	if existed {
		message = "Registration %s already exists: %s.\n"
	}
	return cli.Printf(out, format, struct {
		registrationJSON
		Existed bool `json:"existed"`
	}{v, existed}, message, v.ID, v)
}

func printDeleted(out io.Writer, format string, v registrationJSON) error {
	return cli.Printf(out, format, v, "Deleted registration %s: %s.\n"+
		"SVIDs already issued stay valid until they expire; see `chancery revoke --help`.\n", v.ID, v)
}

func printList(out io.Writer, format string, all []registrationJSON) error {
	if format == "json" {
		return process.WriteJSON(out, map[string]any{"registrations": all})
	}
	if len(all) == 0 {
		_, err := fmt.Fprintln(out, "No registrations.")
		return err
	}
	table := cli.Table{{"REGISTRATION", "SPIFFE ID", "FOR", "MACHINES", "SELECTORS", "HINT"}}
	if slices.ContainsFunc(all, func(v registrationJSON) bool { return v.terms() != "" }) {
		table[0] = append(table[0], "NAMES AND LIFETIMES")
	}
	for _, v := range all {
		cells := []any{v.ID, v.SPIFFEID, v.target(), v.Machines, v.selectors(), v.Hint, v.terms()}
		table.Add(cells[:len(table[0])]...)
	}
	return table.Print(out)
}
