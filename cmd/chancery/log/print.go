package log

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/issuelog/verify"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

func parseQuery(args []string, since string, now time.Time) (q verify.Query, err error) {
	if since != "" {
		q.Since, err = text.TimeOrAgo("--since", since, now)
		if err != nil {
			return q, err
		}
	}
	switch {
	case len(args) == 0 && since == "":
		return q, errors.New("no search criteria; specify a SPIFFE ID, a serial or --since")
	case len(args) == 0:
	case client.IsID(args[0]):
		q.SPIFFEID = args[0]
		err = client.CheckID(args[0])
	default:
		q.Serial, err = client.CleanSerial(args[0])
	}
	return q, err
}

// printer prints entries that a search finds.
func printer(out io.Writer, format string) func(reader, verify.Found) error {
	enc := json.NewEncoder(out)
	enc.SetEscapeHTML(false)
	return func(r reader, f verify.Found) error {
		if format == "json" {
			return enc.Encode(map[string]any{"log": originOf(r.publicKey()), "index": f.Index,
				"entry": json.RawMessage(f.Raw)})
		}
		_, err := fmt.Fprintf(out, "%d  %s\n", f.Index, describe(f))
		return err
	}
}

// describe formats an entry as one line.
func describe(f verify.Found) string {
	e := f.Entry
	words := []string{text.Time(e.Time), fmt.Sprintf("%-6s", e.Event), e.Serial, e.SPIFFEID}
	if e.Event == audit.Intent {
		q := e.Requester
		for _, w := range [][2]string{
			{"profile", e.Profile}, {"issuer", e.Issuer}, {"by", q.Method}, {"user", q.User}, {"as", q.SPIFFEID},
			{"cluster", q.Cluster}, {"pod", q.Pod},
			{"pod_uid", q.PodUID}, {"node", q.Node}, {"credential_id", q.CredentialID}, {"remote", q.Remote},
		} {
			if w[1] != "" && w[1] != e.SPIFFEID {
				words = append(words, w[0]+"="+w[1])
			}
		}
		if e.NotAfter != nil {
			words = append(words, "until="+text.Time(*e.NotAfter))
		}
	}
	if e.Reason != "" {
		words = append(words, e.Reason, e.Detail)
	}
	return process.Printable(strings.Join(words, " "))
}

// printProof verifies a proof and prints the entries that it proves.
func printProof(out io.Writer, format string, p *verify.Proof, publicKey string, certificate []byte) error {
	c, found, err := p.Check(publicKey, certificate)
	if err != nil {
		return err
	}
	if format == "json" {
		entries := []map[string]any{}
		for _, f := range found {
			entries = append(entries, map[string]any{"index": f.Index, "entry": json.RawMessage(f.Raw)})
		}
		return process.WriteJSON(out, map[string]any{
			"log": c.Origin, "size": c.Size, "root": c.Root, "entries": entries,
			"certificateChecked": certificate != nil,
		})
	}
	fmt.Fprintf(out, "%s signed a tree of size %d, root %v, that contains:\n", c.Origin, c.Size, c.Root)
	for i, f := range found {
		fmt.Fprintf(out, "entry %d (%s to the root): %s\n", f.Index, text.Count(len(p.Entries[i].Proof), "hash"),
			describe(f))
	}
	if certificate != nil {
		fmt.Fprintln(out, "The certificate matches the logged intent.")
	}
	return nil
}

// readCertificate returns the first certificate in a PEM file as DER, or nil for an empty path.
func readCertificate(file string) ([]byte, error) {
	if file == "" {
		return nil, nil
	}
	data, err := readFile(file)
	if err != nil {
		return nil, fmt.Errorf("--cert: %w", err)
	}
	certs, err := trust.ParseCertificates(data)
	if err != nil {
		return nil, fmt.Errorf("--cert %s: %w", file, err)
	}
	return certs[0].Raw, nil
}
