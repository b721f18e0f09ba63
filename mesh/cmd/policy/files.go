package policy

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/unenforced"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/manifests"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/workloads"
)

// Kinds selects which documents to read from files.
type Kinds int

// Document selections.
const (
	Everything Kinds = iota
	OnlyTests
	AllButTests
)

// Read reads a file, the files in a directory that a server would read (see manifests.List), or standard input for -.
func (w *World) Read(name string, kinds Kinds) (err error) {
	sources := []manifests.Source{{Name: name}}
	if name != stdinName {
		if sources, err = manifests.List(name); err != nil {
			return fmt.Errorf("reading policies: %w", err)
		}
	}
	w.count, err = manifests.Count(w.count, name, sources)
	if err != nil {
		return fmt.Errorf("reading policies: %w", err)
	}
	if len(sources) == 0 {
		return fmt.Errorf("%s has no .yaml, .yml or .json files", name)
	}
	found := func() int {
		return len(w.Objects) + len(w.Workloads) + len(w.Tests) + len(w.Wrong) + len(w.kuma.objects) +
			len(w.registry.objects)
	}
	before := found()
	read := len(w.seen)
	for _, s := range sources {
		c, err := w.content(s, name)
		if err != nil {
			return fmt.Errorf("reading policies: %w", err)
		}
		if kinds != OnlyTests {
			w.Notes = append(w.Notes, c.Notes...)
			for _, message := range c.Skipped {
				w.skipped(name, message)
			}
		}
		for _, file := range c.Files {
			wrong := len(w.Wrong)
			w.read(file, kinds)
			named := s.Name == name || s.Builds()
			// A directory may hold other files, such as renovate.json. They are errors only if they were named.
			if len(w.Wrong) > wrong && !named && manifests.Unrelated(file.Data) {
				w.Wrong = w.Wrong[:wrong]
				w.Notes = append(w.Notes, file.Name+" is skipped: it is not a manifest; a server would refuse it")
			}
		}
		w.size += c.Size
	}
	if kinds != OnlyTests && read < len(w.seen) && found() == before { // new files, but nothing of use in them
		w.Notes = append(w.Notes, name+" has neither policies nor workloads")
	}
	return nil
}

// content reads a source that was found under the argument name.
func (w *World) content(s manifests.Source, name string) (manifests.Content, error) {
	room := manifests.MaxBytes - w.size
	if name == stdinName {
		data, err := w.stdin.read()
		if err != nil {
			return manifests.Content{}, err
		}
		return manifests.Of(stdinSource, data, room)
	}
	if w.seen[absolute(s.Name)] {
		return manifests.Content{}, nil
	}
	s.Stream = s.Name == name // such as <(helm template)
	s.Partial = w.registry.wanted
	return s.Read(room, nil)
}

func absolute(file string) string {
	if path, err := filepath.Abs(file); err == nil {
		return path
	}
	return file
}

// read adds the documents of one file, and records their errors in w.Wrong.
func (w *World) read(file manifests.File, kinds Kinds) {
	key := absolute(file.Name)
	if w.seen[key] { // named twice, or inside a directory that is also named: read it once
		return
	}
	w.seen = collect.Put(w.seen, key, true)
	docs, err := yamldoc.Read(file.Data)
	if e, ok := errors.AsType[*yamldoc.Error](err); ok {
		w.Wrong = append(w.Wrong, Wrong{fmt.Sprintf("%s:%d", file.Name, e.Line), e.Err.Error()})
	} else if err != nil {
		w.Wrong = append(w.Wrong, Wrong{file.Name, err.Error()})
	}
	for _, d := range docs {
		err := d.CheckIndentation()
		if err == nil {
			err = w.document(d, file.Name, kinds)
		}
		if err != nil {
			w.Wrong = append(w.Wrong, Wrong{d.At(file.Name), about(d) + err.Error()})
		}
	}
}

// document adds one document to the world as what it is: a test, one of Kuma's objects, a policy, a workload or an
// object of the service registry. Any other kind is listed in w.Passed.
func (w *World) document(d yamldoc.Document, file string, kinds Kinds) error {
	namespace := w.namespace()
	switch {
	case assert.Known(d):
		if kinds == AllButTests {
			return nil
		}
		t, err := assert.Read(d, file)
		if err == nil {
			w.Tests = append(w.Tests, t)
		}
		return err
	// The document looks like one of Chancery's own kinds, but has a wrong kind or apiVersion.
	case !workloads.Known(d) && !parse.Known(d) && manifests.MeantAsOwn(d):
		if d.APIVersion != assert.APIVersion {
			return fmt.Errorf("apiVersion is %q; a %s or %s has %s",
				d.APIVersion, assert.Kind, workloads.Kind, assert.APIVersion)
		}
		return fmt.Errorf("unknown kind %s in %s; known kinds are %s and %s",
			d.Kind, d.APIVersion, assert.Kind, workloads.Kind)
	case kinds == OnlyTests:
		return nil
	case w.kumaDocument(d, d.At(file)):
		return nil
	case parse.Known(d):
		w.mentions(d.JSON)
		w.policy(w.Parser().ParseJSON(d.JSON, d.At(file)))
		_, err := w.services.Add(d, namespace) // a Namespace can be a policy and name a waypoint
		return err
	case workloads.Known(d):
		if d.Kind == "Pod" && terminated(d) {
			w.Passed = append(w.Passed, fmt.Sprintf("%s: Pod %s has terminated", d.At(file), d.Name))
			return nil
		}
		one, err := workloads.Read(d, file, namespace)
		if err == nil {
			w.Workloads = append(w.Workloads, one)
			w.reviewPod(d, d.At(file))
			w.reviewVolumes(d, one)
		}
		return err
	case w.addEntry(d, d.At(file), namespace):
		w.registryDocument(d, d.At(file))
		return nil
	case w.registryDocument(d, d.At(file)):
		return nil
	}
	if d.APIVersion == "" {
		d = registry.Typed(d)
	}
	if d.Kind == "" {
		return errors.New("kind is missing; expected a Kubernetes object, or a " + assert.Kind + " or " + workloads.Kind)
	}
	w.Passed = append(w.Passed, fmt.Sprintf("%s: %s %s is neither a policy nor a workload", d.At(file), d.Kind, d.Name))
	if known, err := w.services.Add(d, namespace); known {
		return err
	}
	if why := unenforced.Why(d); why != "" {
		w.skipped(d.At(file), unenforced.Describe(d, why))
	} else if bytes.Contains(d.JSON, []byte(`"containers":[`)) {
		w.Notes = append(w.Notes, fmt.Sprintf(
			"%s: %s %s of %s is skipped: it has containers, but is not a known kind of workload",
			d.At(file), d.Kind, d.Name, d.APIVersion))
	}
	return nil
}

// mentions records the volatile labels that a policy mentions. Kubernetes sets those on pods, so they may differ
// between the pods of one workload.
func (w *World) mentions(object []byte) {
	w.volatile = collect.AppendNew(w.volatile, workloads.VolatileIn(object)...)
}

// about returns the prefix that names a document in a message, such as "Deployment web: ".
func about(d yamldoc.Document) string {
	if d.Kind == "" {
		return ""
	}
	return d.Kind + " " + d.Name + ": "
}

// policy adds an object. A duplicate is an error, because an API server holds only one.
func (w *World) policy(o policy.Object) {
	if before, twice := w.first[o.Ref]; twice && o.Ref.Name != "" {
		if o.Ref.Kind == "Namespace" && o.Errors == nil && slices.ContainsFunc(w.Objects, func(first policy.Object) bool {
			return first.Ref == o.Ref && reflect.DeepEqual(first.Spec, o.Spec)
		}) {
			return // manifests often repeat their Namespace
		}
		o.Errors = append(o.Errors, policy.Problem{Field: "metadata.name", Message: fmt.Sprintf(
			"duplicate %s, first defined at %s", o.Ref, before)})
		o.Authorization = nil
		o.Peer = nil
		o.Request = nil
	} else {
		w.first = collect.Put(w.first, o.Ref, o.Source)
	}
	w.Objects = append(w.Objects, o)
}

// Standard input, as an argument and in messages.
const (
	stdinName   = "-"
	stdinSource = "<stdin>"
)

// input is a command's standard input. It is kept, because both sides of a diff or several tests may need it.
type input struct {
	cmd  *cobra.Command
	data []byte
}

func (in *input) read() (data []byte, err error) {
	if in == nil {
		return nil, errors.New("standard input is not available here")
	}
	for _, name := range []string{"access-log", "jwt"} {
		if f := in.cmd.Flags().Lookup(name); f != nil && f.Value.String() == stdinName {
			return nil, fmt.Errorf("standard input cannot hold both the policies and --%s; use a file for one", name)
		}
	}
	if in.data == nil {
		in.data, err = manifests.ReadAll(stdinSource, in.cmd.InOrStdin())
	}
	return in.data, err
}
