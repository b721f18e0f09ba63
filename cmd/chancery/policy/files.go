package policy

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/workloads"
)

// maxRead limits the total size of all files, in bytes.
const maxRead = 1 << 30

// Kinds selects which documents to read from files.
type Kinds int

// Document selections.
const (
	Everything Kinds = iota
	OnlyTests
	AllButTests
)

// Read reads a file, or the files in a directory that a server would read (see yamldoc.Files).
func (w *World) Read(name string, kinds Kinds) error {
	files, err := yamldoc.Files(name)
	if err != nil {
		return fmt.Errorf("reading policies: %w", err)
	}
	if len(files) == 0 {
		return fmt.Errorf("%s has no .yaml, .yml or .json files", name)
	}
	found := func() int { return len(w.Objects) + len(w.Workloads) + len(w.Tests) + len(w.Wrong) }
	before, read := found(), len(w.seen)
	for _, file := range files {
		if err := w.read(file, kinds); err != nil {
			return err
		}
	}
	if kinds != OnlyTests && read < len(w.seen) && found() == before {
		w.Notes = append(w.Notes, name+" has neither policies nor workloads")
	}
	return nil
}

// readFile reads a file that is not too large.
func readFile(name string, most int) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, int64(most)+1))
	if err == nil && len(data) > most {
		err = fmt.Errorf("%s is larger than %d bytes", name, most)
	}
	return data, err
}

func (w *World) read(file string, kinds Kinds) error {
	clean := filepath.Clean(file)
	if w.seen[clean] { // named twice, or inside a directory that is also named: read it once
		return nil
	}
	if w.seen == nil {
		w.seen = map[string]bool{}
	}
	w.seen[clean] = true
	data, err := readFile(file, yamldoc.MaxFile)
	if err != nil {
		return fmt.Errorf("reading policies: %w", err)
	}
	if w.size += len(data); w.size > maxRead {
		return fmt.Errorf("reading policies: the files up to %s total more than %d bytes", file, maxRead)
	}
	docs, err := yamldoc.Read(data)
	if e, ok := errors.AsType[*yamldoc.Error](err); ok {
		w.Wrong = append(w.Wrong, Wrong{fmt.Sprintf("%s:%d", file, e.Line), e.Err.Error()})
		return nil
	} else if err != nil {
		w.Wrong = append(w.Wrong, Wrong{file, err.Error()})
		return nil
	}
	for _, d := range docs {
		w.document(d, file, kinds)
	}
	return nil
}

func (w *World) document(d yamldoc.Document, file string, kinds Kinds) {
	wrong := func(err error) { w.Wrong = append(w.Wrong, Wrong{d.At(file), about(d) + err.Error()}) }
	switch {
	case assert.Known(d):
		if kinds == AllButTests {
			return
		}
		t, err := assert.Read(d, file)
		if err != nil {
			wrong(err)
			return
		}
		w.Tests = append(w.Tests, t)
	case kinds == OnlyTests:
	case istio.Known(d):
		w.policy(istio.Options{RootNamespace: w.Mesh.RootNamespace}.ParseJSON(d.JSON, d.At(file)))
	case workloads.Known(d):
		one, err := workloads.Read(d, file, "default")
		if err != nil {
			wrong(err)
			return
		}
		w.Workloads = append(w.Workloads, one)
	case d.APIVersion == assert.APIVersion:
		wrong(fmt.Errorf("unknown kind %s in %s; known kinds are %s and %s",
			d.Kind, d.APIVersion, assert.Kind, workloads.Kind))
	case d.Kind == "":
		wrong(errors.New("kind is missing; expected a Kubernetes object, or a " + assert.Kind + " or " + workloads.Kind))
	default:
		w.Passed = append(w.Passed, fmt.Sprintf("%s: %s %s is neither a policy nor a workload", d.At(file), d.Kind, d.Name))
	}
}

func about(d yamldoc.Document) string {
	if d.Kind == "" {
		return ""
	}
	return d.Kind + " " + d.Name + ": "
}

// policy adds an object. A duplicate is an error, because an API server holds only one.
func (w *World) policy(o policy.Object) {
	if w.first == nil {
		w.first = map[policy.Ref]string{}
	}
	if before, twice := w.first[o.Ref]; twice && o.Ref.Name != "" {
		o.Errors = append(o.Errors, policy.Problem{Field: "metadata.name", Message: fmt.Sprintf(
			"duplicate %s, first defined at %s", o.Ref, before)})
		o.Authorization, o.Peer, o.Request = nil, nil, nil
	} else {
		w.first[o.Ref] = o.Source
	}
	w.Objects = append(w.Objects, o)
}

// ForTest loads a test's policies and workloads, from the files that it names or from its own file.
func ForTest(t *assert.Test) (*World, error) {
	w := &World{}
	dir := filepath.Dir(t.File)
	if t.MeshConfig != "" {
		if err := w.meshConfig(filepath.Join(dir, t.MeshConfig)); err != nil {
			return nil, err
		}
	}
	if err := w.settle(t.TrustDomain, t.TrustDomainAliases, t.RootNamespace, ""); err != nil {
		return nil, err
	}
	for _, f := range FilesOf(t) {
		if err := w.Read(f, AllButTests); err != nil {
			return nil, err
		}
	}
	w.Workloads = workloads.Join(w.Workloads)
	if err := w.Invalid(); err != nil {
		return nil, err
	}
	keys := map[string]string{}
	for issuer, file := range t.JWKS {
		keys[issuer] = filepath.Join(dir, file)
	}
	if err := w.keys(keys); err != nil {
		return nil, fmt.Errorf("jwks: %w", err)
	}
	return w, nil
}

// FilesOf returns the files and directories with a test's policies and workloads.
func FilesOf(t *assert.Test) []string {
	if len(t.Files) == 0 {
		return []string{t.File}
	}
	var files []string
	for _, f := range t.Files {
		files = append(files, filepath.Join(filepath.Dir(t.File), f))
	}
	return files
}
