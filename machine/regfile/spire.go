package regfile

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/machine/selector"
	"github.com/chancery-project/chancery/trust/hostname"
)

// This file converts SPIRE's registration entries. In SPIRE, an entry's parent is the SPIFFE ID of the agent that
// serves it, or an alias that other entries give to one or several agents. Here, a registration has a target instead: a
// machine or a group.

const (
	spireServer = "/spire/server"
	spireAgents = "/spire/agent/"
)

// Target is a machine or a group.
type Target struct{ Machine, Group string }

// String returns "machine NAME" or "group NAME".
func (t Target) String() string {
	if t.Group != "" {
		return "group " + t.Group
	}
	return "machine " + t.Machine
}

// ParseParents reads mappings of the form PARENT=machine:NAME or PARENT=group:NAME, where PARENT is a SPIFFE ID or its
// path. The result is keyed by path.
func ParseParents(texts []string) (map[string]Target, error) {
	parents := map[string]Target{}
	for _, text := range texts {
		parent, target, _ := strings.Cut(text, "=")
		if rest, ok := strings.CutPrefix(parent, "spiffe://"); ok {
			_, rest, _ = strings.Cut(rest, "/")
			parent = "/" + rest
		}
		switch kind, name, _ := strings.Cut(target, ":"); {
		case kind == "machine" && name != "":
			parents[parent] = Target{Machine: name}
		case kind == "group" && name != "":
			parents[parent] = Target{Group: name}
		default:
			return nil, fmt.Errorf("%q is invalid: use ID=machine:NAME or ID=group:NAME", text)
		}
	}
	return parents, nil
}

type spireID struct {
	TrustDomain string `json:"trust_domain"`
	Path        string `json:"path"`
}

func (id spireID) String() string { return "spiffe://" + id.TrustDomain + id.Path }

// UnmarshalJSON accepts both forms of an ID: `entry show` writes an object, and `entry create -data` reads a string.
func (id *spireID) UnmarshalJSON(data []byte) error {
	type object spireID
	var written string
	if json.Unmarshal(data, (*object)(id)) == nil {
		return nil
	}
	if json.Unmarshal(data, &written) == nil {
		rest, ok := strings.CutPrefix(written, "spiffe://")
		if at := strings.Index(rest, "/"); ok && at > 0 {
			*id = spireID{rest[:at], rest[at:]}
			return nil
		}
	}
	return yamldoc.FieldError("expected a SPIFFE ID with a path, such as spiffe://example.org/db")
}

// spireEntry is an entry in JSON: spire.api.types.Entry from `entry show`, or spire.common.RegistrationEntry for
// `entry create -data`.
type spireEntry struct {
	ID        string  `json:"id"`
	EntryID   string  `json:"entry_id"` // the name of ID in the second format, where it is optional
	SPIFFEID  spireID `json:"spiffe_id"`
	Parent    spireID `json:"parent_id"`
	Selectors []struct {
		Type  string `json:"type"`
		Value string `json:"value"`
	} `json:"selectors"`
	Hint     string   `json:"hint"`
	DNSNames []string `json:"dns_names"`
	TTL      lifetime `json:"x509_svid_ttl"`
	JWTTTL   lifetime `json:"jwt_svid_ttl"`

	Attributes map[string]jsontext.Value `json:"additional_attributes"`

	raw    jsontext.Value
	index  int    // in the file
	prefix string // names the file
}

// decodedFields are the fields that need no note: those of spireEntry, and those that only describe SPIRE's record.
var decodedFields = []string{
	"id", "spiffe_id", "parent_id", "selectors", "hint", "dns_names", "x509_svid_ttl", "jwt_svid_ttl", "created_at",
	"revision_number", "entry_id", "additional_attributes",
}

// otherFields explains the fields of an entry that a registration lacks. A field is essential if the registration would
// grant more without it. An entry with such a field is unsupported.
var otherFields = map[string]struct {
	essential bool
	why       string
}{
	"admin":          {false, "list the ID in the server's `admins` instead"},
	"downstream":     {false, "downstream servers are listed in the server's `issuers`"},
	"federates_with": {false, "every workload gets the bundles of all trust domains in the server's `federation`"},
	"expires_at":     {true, "registrations do not expire"},
	"entryExpiry":    {true, "registrations do not expire"},
	"store_svid":     {true, "there are no SVID stores"},
	"ttl":            {false, "current versions of SPIRE ignore it too; write x509_svid_ttl"},
	"wit_svid_ttl":   {false, "Chancery issues no WIT-SVIDs"},

	"additional_attributes.disable_x509_svid_prefetch": {
		false, "it tunes the cache of SPIRE's agent, and does not limit who gets the identity",
	},
	"additional_attributes.jwt_svid_include_jti": {
		false, "every JWT-SVID has a jti, but the agent caches tokens, so several requests may get the same one",
	},
}

// selectorTypes maps the prefixes of SPIRE's selectors to those of Chancery's.
var selectorTypes = map[string]string{
	"unix:uid:": "uid:", "unix:user:": "user:", "unix:path:": "path:", "unix:sha256:": "sha256:",
	"unix:gid:": "gid:", "unix:group:": "group:", "unix:supplementary_gid:": "gid:",
	"unix:supplementary_group:": "group:", "systemd:id:": "unit:",
	"docker:label:": "container-label:", "docker:image_id:": "container-image:",
	"docker:image_config_digest:": "container-digest:",
}

func (e *spireEntry) String() string {
	if e.ID == "" {
		return fmt.Sprintf("%sentries[%d] (%.100s)", e.prefix, e.index, e.SPIFFEID.Path)
	}
	return fmt.Sprintf("%sentry %.60s (%.100s)", e.prefix, e.ID, e.SPIFFEID.Path)
}

// namesNodes reports whether the entry is an alias of agents, which other entries can have as their parent.
func (e *spireEntry) namesNodes() bool { return e.Parent.Path == spireServer || e.namesOneNode() }

// namesOneNode recognizes the entry that `spire-server token generate -spiffeID` creates.
func (e *spireEntry) namesOneNode() bool {
	return len(e.Selectors) == 1 && e.Selectors[0].Type == "spiffe_id" &&
		strings.Contains(e.Selectors[0].Value, spireAgents)
}

// addSPIRE decodes SPIRE's entries.
func (in *Input) addSPIRE(prefix string, items []jsontext.Value) error {
	for i, item := range items {
		e := &spireEntry{raw: item, index: i, prefix: prefix}
		err := yamldoc.DecodingError(json.Unmarshal(item, e))
		if err == nil && (e.SPIFFEID.Path == "" || e.Parent.Path == "") {
			err = errors.New("spiffe_id or parent_id is missing")
		}
		if err != nil {
			return fmt.Errorf("entries[%d]: %w; expected the output of `spire-server entry show -output json`, or "+
				"a file for `spire-server entry create -data`", i, err)
		}
		in.spire = append(in.spire, e)
		e.ID = cmp.Or(e.ID, e.EntryID)
	}
	return nil
}

// Convert returns the registrations of all files. given maps the parent IDs of SPIRE's entries to their targets, and may
// be nil.
func (in *Input) Convert(given map[string]Target) (*File, error) {
	f := &File{Entries: in.own}
	entries := in.spire
	// SPIRE's agents give a workload its SVIDs in the order of the entry IDs. Keeping that order keeps its default
	// SVID.
	slices.SortStableFunc(entries, func(a, b *spireEntry) int { return strings.Compare(a.ID, b.ID) })
	p := newParents(entries, given)
	for _, parent := range slices.Sorted(maps.Keys(given)) {
		isChild := func(e *spireEntry) bool { return e.Parent.Path == parent }
		if len(entries) > 0 && !slices.ContainsFunc(entries, isChild) {
			return nil, fmt.Errorf("--parent: no entry has the parent %s", parent)
		}
	}
	for _, e := range entries {
		if e.namesNodes() {
			f.Notes = append(f.Notes, e.String()+" names nodes, and needs no registration; enroll them as machines")
			continue
		}
		notes, err := f.addEntry(e, p)
		if err != nil {
			f.Unsupported = append(f.Unsupported, fmt.Sprintf("%s: %v", e, err))
			continue
		}
		for _, note := range notes {
			f.Notes = append(f.Notes, fmt.Sprintf("%s: %s", e, note))
		}
	}
	return f, nil
}

// addEntry adds an entry's registration, if it needs one. It returns notes on how the result differs from the entry.
func (f *File) addEntry(e *spireEntry, p *parents) (notes []string, _ error) {
	if e.selectsPods() {
		return checkPods(e)
	}
	q, notes, err := convert(e)
	if err != nil {
		return nil, err
	}
	target, err := p.targetOf(e.Parent.Path, &f.Notes)
	if err != nil {
		return nil, err
	}
	q.Machine = target.Machine
	q.Group = target.Group
	f.Entries = append(f.Entries, &adminv1.FileEntry{Source: e.String(), Registration: q})
	return notes, nil
}

// convert returns an entry's registration without its target, and notes on how it differs from the entry. It fails
// rather than drop a selector.
func convert(e *spireEntry) (q *adminv1.CreateRegistrationRequest, notes []string, err error) {
	q = &adminv1.CreateRegistrationRequest{
		SpiffeId: e.SPIFFEID.String(), Hint: e.Hint, DnsNames: e.DNSNames, TtlSeconds: int64(e.TTL),
		JwtTtlSeconds: int64(e.JWTTTL),
	}
	if len(e.DNSNames) > 0 && hostname.CheckCommonName(e.DNSNames[0]) == nil {
		q.CommonName = e.DNSNames[0]
	}
	for _, s := range e.Selectors {
		key, value, _ := strings.Cut(s.Value, ":")
		switch start := selectorTypes[s.Type+":"+key+":"]; {
		case start == "" || !keepsMeaning(key, value):
			return nil, nil, fmt.Errorf("selector %.100q has no equivalent", s.Type+":"+s.Value)
		case key == "label":
			q.Selectors = append(q.Selectors, start+strings.Replace(value, ":", "=", 1))
		case start == "gid:" || start == "group:":
			notes = append(notes, fmt.Sprintf("%.100s matches both primary and supplementary groups", start+value))
			fallthrough
		default:
			q.Selectors = append(q.Selectors, start+value)
		}
	}
	if _, err := selector.ParseAll(q.Selectors); err != nil {
		return nil, nil, err
	}
	for _, name := range e.DNSNames {
		if _, err := hostname.Parse(name); err != nil {
			return nil, nil, err
		}
	}
	more, err := e.otherNotes()
	return q, append(notes, more...), err
}

// otherNotes explains the fields that a registration lacks, or returns an error if one of them is essential.
func (e *spireEntry) otherNotes() (notes []string, _ error) {
	var fields map[string]jsontext.Value
	if err := json.Unmarshal(e.raw, &fields); err != nil {
		return nil, err
	}
	for name, value := range e.Attributes {
		fields["additional_attributes."+name] = value
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if slices.Contains(decodedFields, name) || isZero(fields[name]) {
			continue
		}
		switch field, known := otherFields[name]; {
		case !known:
			return nil, fmt.Errorf("field %.80q is unknown, and may restrict the entry", name)
		case field.essential:
			return nil, fmt.Errorf("%s cannot be carried over: %s", name, field.why)
		default:
			notes = append(notes, fmt.Sprintf("%s is not carried over: %s", name, field.why))
		}
	}
	return notes, nil
}

// keepsMeaning reports whether a selector's value would match the same processes in Chancery as in SPIRE. Chancery
// trims spaces from a selector, and ends a label's key at the first '='.
func keepsMeaning(key, value string) bool {
	name, _, _ := strings.Cut(value, ":")
	return value == strings.TrimSpace(value) && (key != "label" || !strings.Contains(name, "="))
}

// isZero reports whether a field has protobuf's default value.
func isZero(v jsontext.Value) bool {
	v = v.Clone()
	return v.Compact() == nil && slices.Contains([]string{"null", "false", "0", `"0"`, `""`, "[]", "{}"}, string(v))
}

// parents maps the parents of entries, by path, to machines and groups.
type parents struct {
	given     map[string]Target // by the flag --parent
	machines  map[string]string // the alias of a single agent, by the agent's ID and by the alias itself
	groups    map[string]bool   // the aliases of several agents
	workloads map[string]bool   // the IDs that entries give to workloads
	taken     map[Target]string // the parent from which each target was derived
	noted     map[string]bool   // the parents that have a note
}

// newParents sorts the IDs that the entries give out into those of single agents, groups of agents, and workloads.
func newParents(entries []*spireEntry, given map[string]Target) *parents {
	p := &parents{
		given: given, machines: map[string]string{}, groups: map[string]bool{}, workloads: map[string]bool{},
		taken: map[Target]string{}, noted: map[string]bool{},
	}
	count := map[string]int{}
	for _, e := range entries {
		if e.namesNodes() {
			count[e.SPIFFEID.Path]++
		}
	}
	for _, e := range entries {
		switch id := e.SPIFFEID.Path; {
		case e.namesOneNode() && count[id] == 1:
			_, agent, _ := strings.Cut(e.Selectors[0].Value, spireAgents)
			p.machines[id] = id
			p.machines[spireAgents+agent] = id
		case e.namesNodes():
			p.groups[id] = true
		default:
			p.workloads[id] = true
		}
	}
	return p
}

// targetOf returns the machine or group for a parent's entries. Unless --parent has named one, it derives the target
// from the parent's path, and adds a note the first time. For example, the alias /web/eu becomes the group web-eu.
func (p *parents) targetOf(parent string, notes *[]string) (Target, error) {
	if t, ok := p.given[parent]; ok {
		return t, nil
	}
	nameOf := func(id string) string { return strings.ReplaceAll(strings.TrimPrefix(id, "/"), "/", "-") }
	t := Target{Group: nameOf(parent)}
	source := parent
	switch alias := p.machines[parent]; {
	case alias != "":
		t = Target{Machine: nameOf(alias)}
		source = alias
	case strings.HasPrefix(parent, spireAgents):
		t = Target{Machine: path.Base(parent)}
	case p.workloads[parent] && !p.groups[parent]:
		return t, fmt.Errorf("its parent %s is a workload; name a machine or group with --parent", parent)
	}
	if other := p.taken[t]; other != "" && other != source {
		return t, fmt.Errorf("the parents %s and %s would both become %s; map one with --parent", other, parent, t)
	}
	p.taken[t] = source
	if !p.noted[parent] {
		p.noted[parent] = true
		*notes = append(*notes, fmt.Sprintf("parent %s becomes %s; --parent changes that", parent, t))
	}
	return t, nil
}
