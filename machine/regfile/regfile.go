package regfile

import (
	"bytes"
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/internal/yamldoc"
)

const (
	// MaxSize limits an Input, in bytes.
	MaxSize = 32 << 20
	// maxNodes limits the keys and items of a file. An entry of SPIRE's has about 50.
	maxNodes = 3_000_000
)

var (
	yamlFile     = yamldoc.ListFile{Key: "registrations", Literal: "probes", MaxItems: adminv1.MaxEntries}
	slashComment = regexp.MustCompile(`(?m)(^|\s)//`) // finds a // comment, but not the // of a URL
)

// File is the contents of a file.
type File struct {
	Entries []*adminv1.FileEntry
	// Notes name what was converted, or carried over with a difference.
	Notes []string
	// Unsupported names the entries of SPIRE's that are not among Entries.
	Unsupported []string
}

// Input collects several files as if they were one, and applies the size limits to their sum. SPIRE's entries refer to
// each other across files, so Convert converts them once all are added.
type Input struct {
	own   []*adminv1.FileEntry // registrations in Chancery's own format
	spire []*spireEntry
	size  int
}

// Add reads a file. Messages name its entries with the prefix.
func (in *Input) Add(prefix string, data []byte) error {
	in.size += len(data)
	if in.size > MaxSize {
		return fmt.Errorf("the files together are larger than %d bytes; apply them in parts", MaxSize)
	}
	documents, err := split(data)
	if err != nil {
		return err
	}
	var own, spire []jsontext.Value
	listed := false // some document has a list, even an empty one
	for _, d := range documents {
		a, b, err := itemsOf(d)
		if err != nil {
			return err
		}
		own = append(own, a...)
		spire = append(spire, b...)
		listed = listed || a != nil || b != nil
	}
	switch n := len(in.own) + len(in.spire) + len(own) + len(spire); {
	case !listed:
		return errors.New("the file is empty; to declare no registrations, write `registrations: []`")
	case n > adminv1.MaxEntries:
		return fmt.Errorf("the input has %d entries with this file; the limit is %d", n, adminv1.MaxEntries)
	}
	for i, item := range own {
		q, err := parseItem(item)
		if err != nil {
			return fmt.Errorf("entry %d: %w", i+1, err)
		}
		in.own = append(in.own, &adminv1.FileEntry{
			Source: fmt.Sprintf("%sentry %d (%.100s)", prefix, i+1, q.GetSpiffeId()), Registration: q,
		})
	}
	return in.addSPIRE(prefix, spire)
}

// split returns the documents of a file as JSON. A JSON file bypasses the YAML parser, which takes far more memory.
func split(data []byte) ([][]byte, error) {
	plain, err := infile.UTF8(data)
	plain = bytes.TrimSpace(plain)
	switch n := yamldoc.Entries(plain); {
	case err != nil:
		return nil, err
	case n > maxNodes:
		return nil, fmt.Errorf("the file has %d keys and list items; the limit is %d", n, maxNodes)
	case jsontext.Value(plain).IsValid():
		return [][]byte{plain}, nil
	case bytes.HasPrefix(plain, []byte("Found ")):
		return nil, errors.New("this is the text output of `spire-server entry show`; add `-output json`")
	}
	documents, err := yamlFile.Values(data)
	if err != nil && slashComment.Match(plain) {
		return nil, fmt.Errorf("%w; remove the comments that start with //, which neither JSON nor YAML allows", err)
	}
	return documents, err
}

// itemsOf returns the registrations and SPIRE's entries in a document. A list that is present is not nil.
func itemsOf(document jsontext.Value) (own, spire []jsontext.Value, err error) {
	switch document.Kind() {
	case 'n':
		return nil, nil, nil
	case '[':
		err = json.Unmarshal(document, &own)
		return own, nil, err
	case '{': // handled below
	default:
		return nil, nil, errors.New("expected a list of registrations, or the output of " +
			"`spire-server entry show -output json`")
	}
	var top struct {
		Registrations jsontext.Value `json:"registrations"`
		Entries       jsontext.Value `json:"entries"`
	}
	if err := json.Unmarshal(document, &top); err != nil {
		return nil, nil, yamldoc.DecodingError(err)
	}
	if top.Registrations == nil && top.Entries == nil { // a single registration
		return []jsontext.Value{document}, nil, nil
	}
	var lists struct {
		Registrations []jsontext.Value `json:"registrations"`
		Entries       []jsontext.Value `json:"entries"`
		NextPageToken string           `json:"next_page_token"`
	}
	if err := json.Unmarshal(document, &lists, json.RejectUnknownMembers(true)); err != nil {
		return nil, nil, yamldoc.DecodingError(err)
	}
	if lists.NextPageToken != "" {
		return nil, nil, errors.New("the file has only one page of SPIRE's entries")
	}
	return lists.Registrations, lists.Entries, nil
}

// item is a registration as written. It also accepts what `registration list -o json` prints.
type item struct {
	SPIFFEID   string   `json:"spiffeId"`
	ID         string   `json:"id"` // the SPIFFE ID as in the flag --id, or the registration's as in a list
	Machine    string   `json:"machine"`
	Group      string   `json:"group"`
	Selectors  list     `json:"selectors"`
	Hint       string   `json:"hint"`
	DNSNames   list     `json:"dnsNames"`
	CommonName string   `json:"commonName"`
	TTL        lifetime `json:"ttl"`
	JWTTTL     lifetime `json:"jwtTTL"`
	KeyType    string   `json:"keyType"`

	Probes       ports `json:"probes"`
	KeysInMemory bool  `json:"keysInMemory"`

	// `registration list -o json` prints these. They are accepted and ignored.
	Created  jsontext.Value `json:"created"`
	Machines uint32         `json:"machines"`
}

// ports is a list of probes, or a single one. YAML makes a bare port a number.
type ports []string

// UnmarshalJSON accepts a number, a string, or a list of those.
func (p *ports) UnmarshalJSON(data []byte) error {
	var all []jsontext.Value
	if jsontext.Value(data).Kind() != '[' {
		all = append(all, data)
	} else if err := json.Unmarshal(data, &all); err != nil {
		return err
	}
	for _, value := range all {
		probe := string(value)
		if value.Kind() != '0' {
			if err := json.Unmarshal(value, &probe); err != nil {
				return err
			}
		}
		*p = append(*p, probe)
	}
	return nil
}

// parseItem converts one registration of a file to a request.
func parseItem(data jsontext.Value) (*adminv1.CreateRegistrationRequest, error) {
	var r item
	if err := json.Unmarshal(data, &r, json.RejectUnknownMembers(true)); err != nil {
		return nil, yamldoc.DecodingError(err)
	}
	switch {
	case r.SPIFFEID == "" && r.ID == "":
		return nil, errors.New("spiffeId is missing")
	case r.SPIFFEID != "" && strings.Contains(r.ID, "/"):
		return nil, errors.New("id and spiffeId are both set to a SPIFFE ID; remove id")
	}
	return &adminv1.CreateRegistrationRequest{
		SpiffeId: cmp.Or(r.SPIFFEID, r.ID), Machine: r.Machine, Group: r.Group, Selectors: r.Selectors, Hint: r.Hint,
		DnsNames: r.DNSNames, CommonName: r.CommonName, TtlSeconds: int64(r.TTL), JwtTtlSeconds: int64(r.JWTTTL),
		Probes: r.Probes, KeysInMemory: r.KeysInMemory, KeyType: r.KeyType,
	}, nil
}

// list is a list of strings, or a single one.
type list []string

// UnmarshalJSON accepts a string or a list of strings.
func (l *list) UnmarshalJSON(data []byte) error {
	if data[0] == '"' {
		data = fmt.Appendf(nil, "[%s]", data)
	}
	if json.Unmarshal(data, (*[]string)(l)) != nil {
		return yamldoc.FieldError("expected a list of strings; write a selector without a space, as in uid:1000")
	}
	return nil
}

// lifetime is a number of seconds, written as such or as a duration.
type lifetime int64

// UnmarshalJSON accepts 90, "90" and "90s".
func (l *lifetime) UnmarshalJSON(data []byte) error {
	written := strings.Trim(string(data), `"`)
	if written == "null" || written == "" {
		return nil
	}
	if n, err := strconv.ParseInt(strings.TrimSuffix(written, ".0"), 10, 64); err == nil {
		*l = lifetime(n)
		return nil
	}
	d, err := text.ParseDuration(written)
	if err != nil || d%time.Second != 0 {
		return yamldoc.FieldError(fmt.Sprintf("%.40s is not a lifetime in whole seconds, such as 90s or 1h", data))
	}
	*l = lifetime(d / time.Second)
	return nil
}
