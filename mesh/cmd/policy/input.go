package policy

import (
	"errors"
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh/policyserver"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/parse"
)

// Input holds the policies, workloads, tests and mesh settings that a command works on. Its methods pass each document
// of a file, a cluster or a server to the part that it belongs to.
type Input struct {
	settings  meshSettings
	policies  policyObjects
	workloads workloadSet
	kuma      kumaObjects
	registry  registryObjects
	ofServer  policyserver.CheckInput // only check asks for it
	remarks   remarks
	files     fileReader

	Tests []*assert.Test
	// Wrong lists invalid documents other than policies. A policy has its own errors.
	Wrong []Wrong
	// Passed lists the skipped documents of other kinds.
	Passed []string
}

// newInput returns an empty Input. stdin is nil if standard input is not available. checking is set by the command
// check, which also reads the objects that are not policies.
func newInput(stdin *standardInput, checking bool) *Input {
	return &Input{
		files: fileReader{stdin: stdin, partial: checking}, registry: registryObjects{wanted: checking},
		remarks: remarks{checking: checking},
	}
}

// Wrong is an error in a document.
type Wrong struct {
	At, Message string
}

// resolve merges the pods of each workload into one entry, unless they differ in one of the volatile labels. It may be
// called again with more labels.
func (in *Input) resolve(volatile []string) {
	notes := in.workloads.resolve(volatile)
	for _, key := range in.policies.volatile {
		if !in.workloads.hasLabel(key) {
			notes = append(notes, fmt.Sprintf("a policy mentions the label %s, which Kubernetes sets on pods, and no "+
				"loaded workload has it; use --kubeconfig or --labels", key))
		}
	}
	in.remarks.notes = collect.AppendNew(in.remarks.notes, notes...)
}

// attach indexes the policies as they are now.
func (in *Input) attach() *attached { return newAttached(&in.settings, &in.policies) }

// Empty returns an error that describes the input if it contains no policy. It returns nil if there is a policy or an
// invalid document.
func (in *Input) Empty(names []string) error {
	if len(in.policies.objects)+len(in.Wrong)+len(in.kuma.objects)+in.registry.rules > 0 || in.registry.reported() {
		return nil
	}
	other := ""
	if len(in.Passed) > 0 {
		other = ", the first being " + in.Passed[0]
	}
	var kinds []string
	for _, k := range parse.Kinds() {
		kinds = collect.AppendNew(kinds, k.Group)
	}
	if len(in.remarks.unenforced) > 0 {
		other += " (" + in.remarks.unenforced[0].At + ": " + in.remarks.unenforced[0].Message + ")"
	} else if len(in.remarks.notes) > 0 {
		other += " (" + in.remarks.notes[0] + ")"
	}
	return fmt.Errorf("no policy found in %s: read %s with %s, %s and %s%s. Policies are in the API groups %s; use "+
		"--allow-empty to accept files without one", text.List(names, maxNamed), text.Count(len(in.files.seen), "file"),
		text.Count(len(in.workloads.all), "workload"), text.Count(len(in.Tests), "test"),
		text.Count(len(in.Passed), "other object"), other, strings.Join(kinds, ", "))
}

// maxNamed bounds the files that an error names.
const maxNamed = 5

// denying describes the effect of an invalid object. A server exports the last valid version if it has one.
func denying(o policy.Object) string {
	if o.Advisory {
		return fmt.Sprintf("%s from %s is invalid and ignored: %s", o.Ref, o.Source, o.Errors[0])
	}
	if o.Ref.Group != "" {
		return fmt.Sprintf("%s from %s is invalid and allows nothing: %s", o.Ref, o.Source, o.Errors[0])
	}
	said := fmt.Sprintf("%s from %s is invalid and denies all traffic to its target: %s", o.Ref, o.Source, o.Errors[0])
	if o.Source == sourceCluster {
		said += " (a server that has an earlier valid version uses that instead)"
	}
	return said
}

// Invalid returns an error if any object in a file is invalid, because a command's result would be misleading without
// it. An invalid object in a cluster or server is not an error: it denies all traffic to its target there and here, and
// a note says so.
func (in *Input) Invalid() error {
	var all []string
	for _, o := range in.policies.objects {
		if len(o.Errors) > 0 && (o.Source == sourceServer || o.Source == sourceCluster) {
			in.remarks.notes = append(in.remarks.notes, denying(o))
			continue
		}
		for _, p := range o.Errors {
			all = append(all, fmt.Sprintf("%s: %s: %s", o.Source, o.Ref, p))
		}
	}
	for _, one := range in.Wrong {
		all = append(all, one.At+": "+one.Message)
	}
	switch len(all) {
	case 0:
		return nil
	case 1:
		return errors.New(all[0])
	}
	return fmt.Errorf("%s (and %d more; `chancery policy check` lists them all)", all[0], len(all)-1)
}
