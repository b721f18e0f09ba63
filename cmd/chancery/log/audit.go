package log

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/big"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/issuelog/verify"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/server"
)

func auditCommand(extensions []server.Extension) *cobra.Command {
	where := sources{extensions: extensions}
	var against, format string
	cmd := &cobra.Command{
		Use: "audit --against agents", Short: "Find certificates in use that are missing from the logs",
		Args: cli.NoArgs,
		Long: "Looks up each SVID that the server's agents report in the issuance logs. An SVID that is in no log " +
			"was not signed\nby the servers that write these logs.\n\n" +
			"Exit codes: 1 unlogged certificates were found (each is listed), 2 some logs or agents could not be " +
			"checked.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if against != "agents" {
				return fmt.Errorf("log audit: invalid --against %q; use --against agents", against)
			}
			defer where.close()
			resp, err := where.served(cmd.Context())
			if err != nil {
				return fmt.Errorf("log audit: %w", err)
			}
			return where.audit(cmd.Context(), resp, format, cmd.OutOrStdout())
		},
	}
	where.add(cmd)
	cmd.Flags().StringVar(&against, "against", "", "source of the certificates to check: agents")
	cli.AddFormat(cmd, &format)
	return cmd
}

// served returns the SVIDs that agents report. An agent reports only to the replica that it is connected to.
func (s *sources) served(ctx context.Context) (all *chanceryv1.ListServedResponse, err error) {
	if len(s.dirs) == 0 {
		preferServer(ctx, &s.server, s.extensions)
	}
	if !s.remote() && !client.IsRemote(s.server.Socket) {
		return cli.Call(ctx, s.server.Path, time.Minute, chanceryv1.NewAdminClient, chanceryv1.AdminClient.ListServed,
			new(chanceryv1.ListServedRequest))
	}
	servers, err := s.connect(ctx)
	if err != nil {
		return nil, err
	}
	all = new(chanceryv1.ListServedResponse)
	s.unasked = servers.each(ctx, "agents", func(ctx context.Context, r *replica) error {
		resp, err := chanceryv1.NewAdminClient(r.conn).ListServed(ctx, new(chanceryv1.ListServedRequest))
		all.Agents = append(all.Agents, resp.GetAgents()...)
		all.Omitted += resp.GetOmitted()
		return err
	})
	return all, nil
}

// inUse is a certificate that an agent reports serving.
type inUse struct {
	Serial   string    `json:"serial"`
	SPIFFEID string    `json:"spiffeId"`
	NotAfter time.Time `json:"notAfter"`
	Agents   []string  `json:"agents"`  // the agents that serve it
	Problem  string    `json:"problem"` // how it differs from the log

	hash   string // SHA-256 of the certificate, in hex
	logged bool   // the log has an intent for it
}

// audited is the outcome of an audit.
type audited struct {
	Agents       int      `json:"agents"`
	Certificates int      `json:"certificates"`
	NotLogged    []*inUse `json:"notLogged"`
	Omitted      uint64   `json:"omitted"` // reported but not checked
}

// lag is how long an entry may take to reach the tree after signing.
const lag = 2 * time.Second

// audit looks up the certificates that agents serve. Missing ones may be new, so they are looked up again after lag.
func (s *sources) audit(ctx context.Context, served *chanceryv1.ListServedResponse, format string,
	out io.Writer) error {
	certs := mergeReports(served)
	var missing []error
	for try := range 2 {
		readers, absent, err := s.open(ctx)
		if err != nil {
			return fmt.Errorf("log audit: %w", err)
		}
		missing = slices.Concat(absent, s.unasked)
		for _, r := range readers {
			if err := lookUp(ctx, r, certs); err != nil {
				missing = append(missing, err)
			}
		}
		if !slices.ContainsFunc(certs, func(c *inUse) bool { return c.fault() != "" }) || try == 1 {
			break
		}
		if !clock.Sleep(ctx, lag) {
			return ctx.Err()
		}
	}
	v := audited{Agents: len(served.GetAgents()), Certificates: len(certs), NotLogged: []*inUse{},
		Omitted: served.GetOmitted()}
	for _, c := range certs {
		c.Problem = c.fault()
		if c.Problem != "" {
			v.NotLogged = append(v.NotLogged, c)
		}
	}
	absent := "not in any log"
	if len(missing) > 0 {
		absent += " that could be read"
	}
	if err := v.print(out, format, absent); err != nil {
		return err
	}
	if v.Omitted > 0 {
		missing = append(missing, fmt.Errorf(
			"%s reported by agents exceeded the server's limit and could not be checked",
			text.Count(v.Omitted, "SVID")))
	}
	found := fmt.Errorf("log audit: %s %s",
		text.Phrase(len(v.NotLogged), "certificate in use is", "certificates in use are"), absent)
	switch err := incomplete(missing); {
	case len(v.NotLogged) == 0:
		return err
	case err != nil:
		return &cli.ExitError{Code: 2, Err: errors.Join(found, err)}
	}
	return found
}

// fault returns how the certificate differs from the logs, or "" if it matches.
func (c *inUse) fault() string {
	if !c.logged {
		return "no log has this serial"
	}
	return c.Problem
}

// mergeReports merges the reports of all agents.
func mergeReports(served *chanceryv1.ListServedResponse) []*inUse {
	var all []*inUse
	known := map[string]*inUse{}
	for _, a := range served.GetAgents() {
		who := a.GetSpiffeId() + " at " + a.GetRemote()
		for _, x := range a.GetServed() {
			serial := hex.EncodeToString(new(big.Int).SetBytes(x.GetSerial()).Bytes())
			hash := hex.EncodeToString(x.GetCertificateHash())
			c := known[serial+hash]
			if c == nil {
				c = &inUse{Serial: serial, SPIFFEID: x.GetSpiffeId(), NotAfter: x.GetNotAfter().AsTime(), hash: hash}
				known[serial+hash] = c
				all = append(all, c)
			}
			c.Agents = append(c.Agents, who)
		}
	}
	slices.SortFunc(all, func(a, b *inUse) int { return strings.Compare(a.SPIFFEID+a.Serial, b.SPIFFEID+b.Serial) })
	return all
}

// maxSerials is how many serials fit one request.
const maxSerials = 20_000

// lookUp searches one log for the certificates. It marks those that have an intent there as logged, and sets Problem
// where the log disagrees with what the agent serves.
func lookUp(ctx context.Context, r reader, certs []*inUse) error {
	wanted := map[string][]*inUse{}
	for _, c := range certs {
		wanted[c.Serial] = append(wanted[c.Serial], c)
	}
	mark := func(f verify.Found) error {
		for _, c := range wanted[f.Entry.Serial] {
			switch e := f.Entry; {
			case e.Event == audit.Intent && e.SPIFFEID != c.SPIFFEID:
				c.logged = true
				c.Problem = "the log has this serial for " + e.SPIFFEID
			case e.Event == audit.Intent:
				c.logged = true
			case e.Event == audit.Issued && c.hash != "" && e.CertHash != c.hash:
				c.Problem = "the log has a different certificate with this serial, with SHA-256 " + e.CertHash
			case e.Event == audit.Failed:
				c.Problem = "the log records that signing it failed"
			}
		}
		return nil
	}
	for serials := range slices.Chunk(slices.Sorted(maps.Keys(wanted)), maxSerials) {
		if err := r.search(ctx, &adminv1.SearchLogRequest{Serials: serials}, mark); err != nil {
			return err
		}
	}
	return nil
}

func (v *audited) print(out io.Writer, format, absent string) error {
	if format == "json" {
		return process.WriteJSON(out, v)
	}
	fmt.Fprintf(out, "%s %s; %s %s\n", text.Phrase(v.Agents, "agent serves", "agents serve"),
		text.Count(v.Certificates, "certificate"), text.Phrase(len(v.NotLogged), "of them is", "of them are"), absent)
	for _, c := range v.NotLogged {
		cli.Line(out, "%s  serial %s  until %s  served by %s: %s",
			c.SPIFFEID, c.Serial, text.Time(c.NotAfter), c.Agents[0], c.Problem)
	}
	return nil
}
