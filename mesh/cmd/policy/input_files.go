package policy

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/unenforced"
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
func (in *Input) Read(name string, kinds Kinds) error {
	sources, err := in.files.list(name)
	if err != nil {
		return err
	}
	found := func() int {
		return len(in.policies.objects) + len(in.workloads.all) + len(in.Tests) + len(in.Wrong) + len(in.kuma.objects) +
			len(in.registry.objects)
	}
	before := found()
	read := len(in.files.seen)
	for _, s := range sources {
		c, err := in.files.content(s, name)
		if err != nil {
			return fmt.Errorf("reading policies: %w", err)
		}
		if kinds != OnlyTests {
			in.remarks.notes = append(in.remarks.notes, c.Notes...)
			for _, message := range c.Skipped {
				in.remarks.skipped(name, message)
			}
		}
		for _, file := range c.Files {
			wrong := len(in.Wrong)
			in.read(file, kinds)
			named := s.Name == name || s.Builds()
			// A directory may hold other files, such as renovate.json. They are errors only if they were named.
			if len(in.Wrong) > wrong && !named && manifests.Unrelated(file.Data) {
				in.Wrong = in.Wrong[:wrong]
				in.remarks.notes = append(in.remarks.notes,
					file.Name+" is skipped: it is not a manifest; a server would refuse it")
			}
		}
	}
	if kinds != OnlyTests && read < len(in.files.seen) && found() == before { // new files, but nothing of use in them
		in.remarks.notes = append(in.remarks.notes, name+" has neither policies nor workloads")
	}
	return nil
}

// read adds the documents of one file, and records their errors in in.Wrong.
func (in *Input) read(file manifests.File, kinds Kinds) {
	if !in.files.markRead(file.Name) { // named twice, or inside a directory that is also named: read it once
		return
	}
	docs, err := yamldoc.Read(file.Data)
	if e, ok := errors.AsType[*yamldoc.Error](err); ok {
		in.Wrong = append(in.Wrong, Wrong{fmt.Sprintf("%s:%d", file.Name, e.Line), e.Err.Error()})
	} else if err != nil {
		in.Wrong = append(in.Wrong, Wrong{file.Name, err.Error()})
	}
	for _, d := range docs {
		err := d.CheckIndentation()
		if err == nil {
			err = in.document(d, file.Name, kinds)
		}
		if err != nil {
			in.Wrong = append(in.Wrong, Wrong{d.At(file.Name), about(d) + err.Error()})
		}
	}
}

// document adds one document to the input as what it is: a test, one of Kuma's objects, a policy, a workload or an
// object of the service registry. Any other kind is listed in in.Passed.
func (in *Input) document(d yamldoc.Document, file string, kinds Kinds) error {
	namespace := in.settings.namespace()
	if d.APIVersion == "v1" && d.Kind == "Namespace" && kinds != OnlyTests {
		in.registry.reviewVolumes(d, d.At(file), "namespace "+d.Name)
	}
	switch {
	case assert.Known(d):
		if kinds == AllButTests {
			return nil
		}
		t, err := assert.Read(d, file)
		if err == nil {
			in.Tests = append(in.Tests, t)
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
	case in.kumaDocument(d, d.At(file)):
		return nil
	case parse.Known(d):
		in.policies.mentions(d.JSON)
		in.policies.add(in.settings.Parser().ParseJSON(d.JSON, d.At(file)))
		_, err := in.workloads.services.Add(d, namespace) // a Namespace can be a policy and name a waypoint
		return err
	case workloads.Known(d):
		if d.Kind == "Pod" && terminated(d) {
			in.Passed = append(in.Passed, fmt.Sprintf("%s: Pod %s has terminated", d.At(file), d.Name))
			return nil
		}
		one, err := workloads.Read(d, file, namespace)
		if err == nil {
			in.workloads.all = append(in.workloads.all, one)
			reviewPod(d, d.At(file), &in.remarks)
			in.registry.reviewVolumes(d, one.Source, "workload "+one.String())
		}
		return err
	case in.workloads.addEntry(d, d.At(file), namespace, &in.remarks):
		in.registry.add(d, d.At(file), namespace)
		return nil
	case in.registry.add(d, d.At(file), namespace):
		return nil
	}
	if d.APIVersion == "" {
		d = registry.Typed(d)
	}
	if d.Kind == "" {
		return errors.New("kind is missing; expected a Kubernetes object, or a " + assert.Kind + " or " + workloads.Kind)
	}
	in.Passed = append(in.Passed, fmt.Sprintf("%s: %s %s is neither a policy nor a workload", d.At(file), d.Kind,
		d.Name))
	if known, err := in.workloads.services.Add(d, namespace); known {
		return err
	}
	if why := unenforced.Why(d); why != "" {
		in.remarks.skipped(d.At(file), unenforced.Describe(d, why))
	} else if bytes.Contains(d.JSON, []byte(`"containers":[`)) {
		in.remarks.notes = append(in.remarks.notes, fmt.Sprintf(
			"%s: %s %s of %s is skipped: it has containers, but is not a known kind of workload",
			d.At(file), d.Kind, d.Name, d.APIVersion))
	}
	return nil
}

// kumaDocument reports whether a document is Kuma's, and adds it if so.
func (in *Input) kumaDocument(d yamldoc.Document, source string) bool {
	added := in.kuma.add(d, source, in.settings.namespace())
	if added {
		in.policies.mentions(d.JSON)
	}
	return added
}

// about returns the prefix that names a document in a message, such as "Deployment web: ".
func about(d yamldoc.Document) string {
	if d.Kind == "" {
		return ""
	}
	return d.Kind + " " + d.Name + ": "
}
