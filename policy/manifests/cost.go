package manifests

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"sigs.k8s.io/kustomize/api/types"

	"github.com/chancery-project/chancery/internal/yamldoc"
)

// Limits on one build, because kustomize holds all its objects as trees, several times over.
const (
	// maxBuildEntries limits the entries (see yamldoc.Entries) of a build's inputs, with the copies that kustomize
	// makes of labels, annotations and patches.
	maxBuildEntries = 120_000
	// maxBuildBytes limits a build's output.
	maxBuildBytes = 2 * MaxFile
)

// charge counts entries towards the limit of the current build.
func (s *snapshot) charge(entries int) error {
	s.entries += entries
	if s.entries > maxBuildEntries {
		return fmt.Errorf("the build has more than %d keys and list items; %s", maxBuildEntries, buildYourself)
	}
	return nil
}

// entriesOf estimates the entries of a JSON text. It scales the count down, because JSON has more commas than the same
// YAML.
func entriesOf(text []byte) int { return yamldoc.Entries(text) * 2 / 3 }

// maxSchemaEntries is the size from which a CustomResourceDefinition is built without its schemas.
const maxSchemaEntries = 1000

// withoutSchemas returns the JSON of a resource. The schemas of a large CustomResourceDefinition are emptied: they make
// up most of real builds, and no caller needs them.
func withoutSchemas(d yamldoc.Document) []byte {
	var crd map[string]any
	if d.Kind != "CustomResourceDefinition" || entriesOf(d.JSON) < maxSchemaEntries || d.DecodePart(&crd) != nil {
		return d.JSON
	}
	spec, _ := crd["spec"].(map[string]any)
	versions, _ := spec["versions"].([]any)
	for _, v := range versions {
		if version, ok := v.(map[string]any); ok && version["schema"] != nil {
			version["schema"] = map[string]any{"openAPIV3Schema": map[string]any{}}
		}
	}
	text, _ := json.Marshal(crd) // it was just decoded
	return text
}

// copies estimates the entries that a kustomization adds by copying its labels, annotations and patches into its
// objects. kinds has the kind of each of those objects.
func (r *references) copies(k *types.Kustomization, kinds []string) int {
	//lint:ignore SA1019 kustomize still applies the deprecated fields
	each := len(k.CommonLabels) + len(k.CommonAnnotations)
	//lint:ignore SA1019 likewise
	patches := slices.Concat(k.Patches, k.PatchesJson6902)
	for _, l := range k.Labels {
		each += len(l.Pairs)
	}
	total := each * len(kinds)
	for _, p := range patches {
		if p.Target == nil || (p.Target.Name != "" && !isPattern(p.Target.Name)) {
			continue // it applies to one object
		}
		text := []byte(p.Patch)
		if file, err := r.local(p.Path); err == nil && p.Path != "" {
			path, _ := realPath(file)
			text = r.data[path]
		}
		entries := entriesOf(text)
		for _, kind := range kinds {
			if p.Target.Kind == "" || p.Target.Kind == kind || isPattern(p.Target.Kind) {
				total += entries
			}
		}
	}
	return total
}

// isPattern reports whether a field of a patch's target, which is a regular expression, may match many values.
func isPattern(s string) bool { return strings.ContainsAny(s, `*+?|[{\`) || strings.Contains(s, "..") }
