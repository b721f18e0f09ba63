package policy

import (
	"fmt"
	"path/filepath"
	"reflect"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/workloads"
)

// subject is the policies and workloads that tests name.
type subject struct {
	of       *assert.Test // the test that it was loaded for
	input    *Input
	policies *attached
	err      error // of loading them
}

func loadSubject(t *assert.Test, stdin *standardInput, allowEmpty bool) *subject {
	s := &subject{of: t}
	s.input, s.err = forTest(t, stdin)
	if s.err == nil && !allowEmpty {
		s.err = s.input.Empty(FilesOf(t))
	}
	if s.err == nil {
		s.policies = s.input.attach()
	}
	return s
}

// serves reports whether a test has the same files and settings as the one that the subject was loaded for.
func (s *subject) serves(t *assert.Test) bool {
	settings := func(t assert.Test) assert.Test {
		t.Metadata = assert.Metadata{}
		t.Source = ""
		t.Defaults = nil
		t.Assertions = nil
		return t
	}
	return reflect.DeepEqual(settings(*s.of), settings(*t))
}

// Decision is one request of an assertion, with its decision.
type Decision struct {
	Case      assert.Case // its Query includes the result of token verification
	Effective *policy.Effective
	Decision  policy.Decision
	Why       string
}

// decide evaluates each request of a test.
func (s *subject) decide(t *assert.Test, now time.Time) ([]Decision, error) {
	own, err := s.input.settings.ownDomain()
	if err != nil {
		return nil, err
	}
	cases, err := t.Cases(own, s.input.workloads.index())
	if err != nil {
		return nil, err
	}
	effective := map[*workloads.Workload]*policy.Effective{}
	var out []Decision
	for _, c := range cases {
		e := effective[c.Workload]
		if e == nil {
			e, err = s.policies.effective(c.Workload)
			if err != nil {
				return nil, err
			}
			effective[c.Workload] = e
		}
		c.Query, err = assert.Present(e.Set(), c.Query, c.Claims, c.Token, now)
		if err != nil {
			return nil, fmt.Errorf("assertions[%d]: %w", c.Index, Keyless(err,
				"the test's jwks field, as jwks: {%q: FILE}"))
		}
		decision, why := e.Why(c.Query)
		out = append(out, Decision{c, e, decision, why})
	}
	return out, nil
}

// forTest loads the settings, policies, workloads and keys that a test names.
func forTest(t *assert.Test, stdin *standardInput) (*Input, error) {
	in := newInput(stdin, false)
	if t.MeshConfig != "" {
		if err := in.settings.meshConfig(beside(t.File, t.MeshConfig), &in.remarks); err != nil {
			return nil, err
		}
	}
	if err := in.settings.setNamespace(t.DefaultNamespace); err != nil {
		return nil, err
	}
	if t.Linkerd != nil {
		if err := in.settings.setLinkerd(t.Linkerd); err != nil {
			return nil, fmt.Errorf("linkerd: %w", err)
		}
	}
	if err := in.settings.completeMesh(t.TrustDomain, t.TrustDomainAliases, t.RootNamespace, ""); err != nil {
		return nil, err
	}
	for _, f := range FilesOf(t) {
		if err := in.Read(f, AllButTests); err != nil {
			return nil, err
		}
	}
	in.resolve(in.policies.volatile)
	if err := in.Invalid(); err != nil {
		return nil, err
	}
	keys := map[string]string{}
	for issuer, file := range t.JWKS {
		keys[issuer] = beside(t.File, file)
	}
	if err := in.policies.setKeys(keys); err != nil {
		return nil, fmt.Errorf("jwks: %w", err)
	}
	return in, nil
}

// FilesOf returns the files and directories with a test's policies and workloads.
func FilesOf(t *assert.Test) []string {
	if len(t.Files) == 0 && t.File == stdinSource {
		return []string{stdinName}
	}
	if len(t.Files) == 0 {
		return []string{t.File}
	}
	return collect.Map(t.Files, func(f string) string { return beside(t.File, f) })
}

// beside resolves a path that is written in a file, relative to that file's directory.
func beside(file, path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(filepath.Dir(file), path)
}
