package backup

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// keepAll applies the table's keep rules to d.
func keepAll(d, other *document.Document, relation Relation) (kept []string) {
	out := new(outcome)
	pair{outcome: out, d: d, other: State{Document: other}, relation: relation}.apply(func(r *rule, p *pair) {
		if r.keep != nil {
			r.keep(p)
		}
	})
	return out.kept
}

// parts points to one record of each type that has rules.
type parts struct {
	*document.Document
	s *document.DomainState
	x *document.DownstreamServer
	p *document.Parent
}

func partsOf(d *document.Document) parts {
	s := d.Domains[domain]
	return parts{d, s, &s.Downstream[0], s.Parent}
}

func (v parts) records() map[string]any {
	return map[string]any{ofDocument: v.Document, ofDomain: v.s, ofCluster: v.x, ofParent: v.p, ofFleet: &v.s.Fleet}
}

// field returns a field by its type and name, as in "Fleet.Retired".
func field(d *document.Document, path string) reflect.Value {
	of, name, _ := strings.Cut(path, ".")
	return reflect.ValueOf(partsOf(d).records()[of]).Elem().FieldByName(name)
}

func sameField(a, b *document.Document, path string) bool {
	encode := func(d *document.Document) []byte { return pkitest.Must(json.Marshal(field(d, path).Interface())) }
	return slices.Equal(encode(a), encode(b))
}

func (r rule) paths() (all []string) {
	for name := range strings.FieldsSeq(r.fields) {
		all = append(all, r.of+"."+name)
	}
	return all
}

// example returns a CA that is both a parent and a cluster, from long before its theft.
func example(t *testing.T) (*document.Document, Theft) {
	d, theft := robbed(t)
	s := d.Domains[domain]
	s.BundleKey.Created = time.Time{}
	s.Parent = &document.Parent{Pin: "parent"}
	s.Fleet = document.Fleet{JWTKeys: document.Shared, Federation: document.Shared}
	s.Downstream = []document.DownstreamServer{{Cluster: "east"}}
	s.Revocations = []document.Revocation{{ID: "1", Predicate: document.Predicate{SPIFFEID: "web"}}}
	s.CrossSigned = []document.CrossSigned{{Root: "r1"}}
	s.Rotation = &document.Rotation{ID: "m", Kind: document.KindIssuer, Phase: document.PhasePrepare}
	d.Machines = map[string]*document.Machine{"vm": {UID: "1"}}
	d.Registrations = map[string]*document.Registration{"r": {Path: "/r"}}
	return importing(d, 1, time.Time{}), theft
}

func TestEveryStoredFieldHasARule(t *testing.T) {
	rules := map[string]int{}
	for _, r := range table() {
		for _, path := range r.paths() {
			rules[path]++
		}
		inRestore := r.keep != nil || r.settle != nil || r.lose != nil
		inRecovery := r.end != nil || r.list != nil
		if r.reset == "" && (inRestore == (r.dropped != "") || inRecovery == (r.stays != "")) {
			t.Errorf("%q needs either a function or a reason, both for a restore and for a recovery", r.paths())
		}
	}
	d, _ := example(t)
	nested := []string{"DomainState.Downstream", "DomainState.Parent", "DomainState.Fleet"}
	for of, record := range partsOf(d).records() {
		for f := range reflect.TypeOf(record).Elem().Fields() {
			path := of + "." + f.Name
			if f.IsExported() && f.Tag.Get("json") != "-" && !slices.Contains(nested, path) && rules[path] != 1 {
				t.Errorf("%s has %d rules in table.go; it needs one", path, rules[path])
			}
			delete(rules, path)
		}
	}
	if len(rules) > 0 {
		t.Errorf("these fields do not exist: %v", rules)
	}
}

// fill gives a value that is not zero to v and, down to some depth, to its parts. Keys stay empty, because a recovery
// opens them.
func fill(v reflect.Value, depth int) {
	switch t := v.Type(); {
	case depth == 0:
	case t == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Now().UTC().Add(time.Hour)))
	case t == reflect.TypeFor[json.RawMessage]():
		v.SetBytes([]byte("1"))
	case t.Kind() == reflect.Struct:
		for i := range t.NumField() {
			if f := t.Field(i); f.IsExported() && f.Name != "Key" {
				fill(v.Field(i), depth-1)
			}
		}
	case t.Kind() == reflect.Pointer:
		v.Set(reflect.New(t.Elem()))
		fill(v.Elem(), depth)
	case t.Kind() == reflect.Slice:
		v.Set(reflect.Append(v, reflect.Zero(t.Elem())))
		fill(v.Index(v.Len()-1), depth)
	case t.Kind() == reflect.Map:
		element := reflect.New(t.Elem()).Elem()
		fill(element, depth)
		v.Set(reflect.MakeMap(t))
		v.SetMapIndex(reflect.ValueOf("x").Convert(t.Key()), element)
	case t.Kind() == reflect.String:
		v.SetString("x")
	case t.Kind() == reflect.Bool:
		v.SetBool(true)
	default:
		v.Set(reflect.ValueOf(7).Convert(t))
	}
}

// changes holds changes of fields, for the claims that fill cannot show.
type changes map[string]func(v parts)

// changed returns a backup, and the next version with a change of one field.
func (c changes) changed(t *testing.T, path string) (backup, stored *document.Document, _ Theft) {
	backup, theft := example(t)
	stored = after(backup, "x")
	if change := c[path]; change != nil {
		change(partsOf(stored))
	} else {
		fill(field(stored, path), 2)
	}
	if sameField(backup, stored, path) {
		t.Fatalf("the example does not change %s", path)
	}
	return backup, stored, theft
}

// eachClaim runs a test for every field whose rule makes a claim.
func eachClaim(t *testing.T, claims func(rule) bool, test func(t *testing.T, r rule, path string)) {
	for _, r := range table() {
		for _, path := range r.paths() {
			if claims(r) {
				t.Run(path, func(t *testing.T) { test(t, r, path) })
			}
		}
	}
}

func TestARestoreKeepsWhatTheTableSays(t *testing.T) {
	now := time.Now().UTC()
	soon := time.Now().UTC().Add(time.Hour)
	follows := func(v parts) {
		v.s.Downstream = append(v.s.Downstream, document.DownstreamServer{Cluster: "west", Account: "a/b", Until: soon})
	}
	repinned := func(v parts) { *v.p = document.Parent{Version: 2, Pin: "new", Replaced: []string{"parent"}} }
	c := changes{
		"Document.Federated":      func(v parts) { v.Federated = importing(v.Document, 2, now).Federated },
		"Document.Machines":       func(v parts) { v.Machines = map[string]*document.Machine{} },
		"Document.Logs":           func(v parts) { v.Logs[0].DeclaredDead = &now },
		"DomainState.Authorities": func(v parts) { v.s.Taint(document.KindRoot, "r1", now) },
		"DomainState.Past": func(v parts) {
			v.s.Past = []document.PastRotation{{Reason: document.ReasonCompromised, FromRoot: "r0"}}
		},
		"DomainState.Former": func(v parts) { v.s.Former = []string{"former.example"} },
		"DomainState.CrossSigned": func(v parts) {
			v.s.CrossSigned = []document.CrossSigned{{Root: "r1", Stopped: true, Changed: now}, {Root: "r2"}}
		},
		"DomainState.Revocations": func(v parts) {
			v.s.Revocations = append(v.s.Revocations, document.Revocation{ID: "2"})
		},
		"DownstreamServer.JWTKeys": func(v parts) { v.x.JWTKeys = document.Separate },
		"Fleet.JWTKeys":            func(v parts) { v.s.Fleet.JWTKeys = document.Separate },
		"Fleet.Federation":         func(v parts) { v.s.Fleet.Federation = document.Separate },
		"DownstreamServer.Join":    func(v parts) { v.x.Join = &document.DownstreamJoin{Pin: "a"} },
		"DownstreamServer.JWT":     func(v parts) { v.x.JWT.Keys = []document.ClusterJWTKey{{ID: "k", Tainted: true}} },
		"Parent.Pin":               repinned,
		"Parent.Version":           repinned,
	}
	keeps := func(r rule) bool { return r.keep != nil || (r.settle != nil && r.lose == nil) }
	eachClaim(t, keeps, func(t *testing.T, _ rule, path string) {
		backup, theft := example(t)
		var stored *document.Document
		switch path {
		case "DomainState.Recovered", "DomainState.BundleKey", "DomainState.KeyHistory":
			stored = recovered(t, backup, theft)
		case "DownstreamServer.Cluster", "DownstreamServer.Account":
			stored = after(backup, "x")
			follows(partsOf(stored))
			path = "DomainState.Downstream"
		default:
			backup, stored, _ = c.changed(t, path)
		}
		next, _, lost := replace(backup, State{Document: stored})
		for i := range next.Domains[domain].Downstream { // they move to the new epoch
			next.Domains[domain].Downstream[i].Changed = 0
		}
		for i := range next.Domains[domain].Revocations {
			next.Domains[domain].Revocations[i].Version = 0
		}
		next.Machines = pkitest.Must(next.Next(nil)).Machines
		stored.Machines = pkitest.Must(stored.Next(nil)).Machines // empty or nil
		if !sameField(next, stored, path) || len(lost) > 0 {
			t.Errorf("the result has %+v, want %+v; lost %q", field(next, path), field(stored, path), lost)
		}
	})
}

func TestARestoreReportsWhatTheTableSays(t *testing.T) {
	now := time.Now()
	c := changes{
		"Document.Domains": func(v parts) { v.Domains["other.example"] = new(document.DomainState) },
		"DomainState.Authorities": func(v parts) {
			v.s.Authorities = append(v.s.Authorities, document.Authority{ID: "r2", Kind: document.KindRoot})
		},
		"DomainState.Rotation":    func(v parts) { v.s.EndRotation("aborted", now) },
		"DomainState.Domain":      func(v parts) { v.s.Domain = "new.example" },
		"DomainState.KeyHistory":  func(v parts) { v.s.KeyHistory = nil; v.s.BundleKey.Public = []byte("other") },
		"DomainState.Revocations": func(v parts) { v.s.Revocations[0].Restored = &now },
	}
	// These are lost only if they are undone.
	undone := changes{
		"Document.Evictions":         func(v parts) { v.Evictions = map[string]*document.Eviction{"x": {}} },
		"DownstreamServer.Forgotten": func(v parts) { v.x.Forgotten = now },
		"DownstreamServer.JWTKeys":   func(v parts) { v.x.JWTKeys = document.Separate },
		"Fleet.JWTKeys":              func(v parts) { v.s.Fleet.JWTKeys = document.Separate },
		"Fleet.Federation":           func(v parts) { v.s.Fleet.Federation = document.Separate },
	}
	eachClaim(t, func(r rule) bool { return r.lose != nil }, func(t *testing.T, r rule, path string) {
		backup, stored, _ := c.changed(t, path)
		if undo := undone[path]; undo != nil {
			stored = after(backup, "x")
			stored.Domains[domain].Downstream[0].JWTKeys = document.Shared
			undo(partsOf(backup))
		}
		next, _, lost := replace(backup, State{Document: stored})
		both := pair{outcome: new(outcome), d: next, other: State{Document: stored}, relation: Later, now: now}
		own := both.in(domain)
		if r.lose(own); len(own.lost) == 0 || !slices.Contains(lost, own.lost[0].Text) {
			t.Errorf("the rule reports %v, and the restore %q", own.lost, lost)
		}
	})
}

func TestARestoreDropsWhatTheTableSays(t *testing.T) {
	c := changes{"Document.Rows": func(v parts) { v.Rows = new(document.Rows) }}
	eachClaim(t, func(r rule) bool { return r.dropped != "" }, func(t *testing.T, _ rule, path string) {
		backup, stored, _ := c.changed(t, path)
		if next, kept, lost := replace(backup, State{Document: stored}); !sameField(next, backup, path) ||
			len(kept)+len(lost) > 0 {
			t.Errorf("the result has %+v; kept %q, lost %q", field(next, path), kept, lost)
		}
	})
}

func TestBothResetWhatTheTableSays(t *testing.T) {
	c := changes{
		"Document.JoinTokens": func(v parts) { v.JoinTokens = map[string]*document.JoinToken{"unused": {}} },
		"Document.By":         func(v parts) { v.By = "y" },
		"Document.Version":    func(v parts) { v.Version++ },
	}
	eachClaim(t, func(r rule) bool { return r.reset != "" }, func(t *testing.T, _ rule, path string) {
		_, d, theft := c.changed(t, path)
		if next, _, _ := replace(d, State{Document: d}); sameField(next, d, path) {
			t.Error("a restore leaves it")
		}
		if sameField(recovered(t, d, theft), d, path) {
			t.Error("a recovery leaves it")
		}
	})
}

func TestARecoveryDoesWhatTheTableSays(t *testing.T) {
	now := time.Now()
	c := changes{
		"Document.Format":   func(v parts) { v.Format++ },
		"Document.Rows":     func(v parts) { v.Rows = new(document.Rows) },
		"Document.Domains":  func(v parts) { v.Domains["other.example"] = new(document.DomainState) },
		"Document.Logs":     func(v parts) { v.Logs[0].Key = "key" },
		"Document.Machines": func(v parts) { v.Machines["vm"].Enrolled = now },
		"DomainState.Authorities": func(v parts) {
			v.s.Authorities[0].Created = now
			v.s.Authorities[0].KeyRef = "held"
		},
		"DomainState.Rotation":   func(v parts) { v.s.Rotation.Deadline = now },
		"DomainState.Domain":     func(v parts) { v.s.Domain = "new.example" },
		"DomainState.Former":     func(v parts) { v.s.Former = []string{"former.example"} },
		"DomainState.BundleKey":  func(v parts) { v.s.BundleKey.Created = now },
		"DomainState.KeyHistory": func(v parts) { v.s.AddStatement(v.s.History().Last()); v.s.BundleKey.Created = now },
		"DownstreamServer.Join": func(v parts) {
			v.x.Join = &document.DownstreamJoin{Created: now, Expires: now.Add(time.Hour)}
		},
		"DownstreamServer.JWT": func(v parts) { v.x.JWT.Keys = []document.ClusterJWTKey{{ID: "k"}} },
	}
	eachClaim(t, func(r rule) bool { return r.reset == "" }, func(t *testing.T, r rule, path string) {
		d, theft := example(t)
		if path != "DomainState.Recovered" {
			_, d, theft = c.changed(t, path)
		}
		theft.Since = now
		next, report, err := Recover(d, 0, theft)
		if err != nil {
			t.Fatal(err)
		}
		ended := !sameField(next, d, path)
		if path == "Document.Domains" {
			ended = len(next.Domains) != len(d.Domains)
		}
		if ended != (r.end != nil) || len(report.Changed) > 0 != (r.list != nil) {
			t.Errorf("it has %+v, and lists %q", field(next, path), report.Changed)
		}
	})
}

func TestTheReportListsAnUpdatedRegistration(t *testing.T) {
	d, theft := example(t)
	d.Registrations["r"] = &document.Registration{Path: "/r", Machine: "his", Selectors: []string{"unix:uid:0"}}
	d.UsedTokens = map[string]time.Time{rows.UpdatedID("r"): rows.EvictedUntil(new(document.Machine), theft.Since)}
	if got := theft.changedSince(d); len(got) != 1 || !strings.HasSuffix(got[0], `for ["unix:uid:0"] on his`) {
		t.Errorf("it lists %q", got)
	}
	theft.Since = theft.Since.Add(time.Minute)
	if got := theft.changedSince(d); len(got) > 0 {
		t.Errorf("for a later theft, it lists %q", got)
	}
}
