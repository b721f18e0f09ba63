package manifests

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"sigs.k8s.io/kustomize/api/types"
	"sigs.k8s.io/kustomize/kyaml/resid"
)

// omitRemote removes the remote resources and components and the Helm charts from a kustomization. It records each, and
// marks the outermost directory of the build as incomplete.
func (r *references) omitRemote(file string, k *types.Kustomization) {
	omit := func(err error) bool {
		if err != nil {
			r.omitted = append(r.omitted, fmt.Sprintf("%s is not checked in full, and a server refuses it: %v", file, err))
			r.incomplete[r.within[0]] = true
		}
		return err != nil
	}
	isRemote := func(name string) bool {
		_, err := r.local(name)
		return omit(err)
	}
	k.Resources = slices.DeleteFunc(k.Resources, isRemote)
	k.Components = slices.DeleteFunc(k.Components, isRemote)
	k.HelmCharts = slices.DeleteFunc(k.HelmCharts, func(types.HelmChart) bool { return omit(errHelm) })
}

// withOptionalPatches returns a reduced kustomization that still builds when omitRemote has removed objects. It leaves
// out generators and replacements, and gives each patch a target selector: kustomize fails if a patch without one
// matches nothing. The kustomization's files must be in the snapshot already.
func (r *references) withOptionalPatches(k *types.Kustomization) *types.Kustomization {
	out := &types.Kustomization{
		TypeMeta: k.TypeMeta, Resources: k.Resources, Components: k.Components, BuildMetadata: k.BuildMetadata,
		Namespace: k.Namespace, NamePrefix: k.NamePrefix, NameSuffix: k.NameSuffix, Labels: k.Labels,
		CommonAnnotations: k.CommonAnnotations, Transformers: k.Transformers,
	}
	merge := func(entry string) {
		for text := range bytes.SplitSeq(r.patchText(entry), separator) {
			var head struct {
				Kind     string
				Metadata resid.ResId
			}
			if json.Unmarshal(text, &head) == nil {
				target := &types.Selector{ResId: head.Metadata}
				target.Kind = head.Kind
				out.Patches = append(out.Patches, types.Patch{Patch: string(text), Target: target})
			}
		}
	}
	//lint:ignore SA1019 kustomize still applies the deprecated fields
	merges := k.PatchesStrategicMerge
	//lint:ignore SA1019 likewise
	jsonPatches := k.PatchesJson6902
	for _, entry := range merges {
		merge(string(entry))
	}
	for _, p := range slices.Concat(k.Patches, jsonPatches) {
		if p.Target == nil {
			merge(cmp.Or(p.Patch, p.Path))
		} else {
			out.Patches = append(out.Patches, p)
		}
	}
	return out
}

// patchText returns a patch that has been added, given inline or by its file.
func (r *references) patchText(entry string) []byte {
	file, _ := r.local(entry)
	if path, _ := realPath(file); r.data[path] != nil {
		return r.data[path]
	}
	return []byte(entry)
}

// omitSchemaPatches removes the JSON patches of CRDs, which would miss what withoutSchemas has removed.
func (r *references) omitSchemaPatches(k *types.Kustomization) {
	//lint:ignore SA1019 kustomize still applies the deprecated field
	for _, patches := range []*[]types.Patch{&k.Patches, &k.PatchesJson6902} {
		*patches = slices.DeleteFunc(*patches, func(p types.Patch) bool {
			ofCRD := p.Target != nil && p.Target.Kind == "CustomResourceDefinition"
			return ofCRD && bytes.HasPrefix(r.patchText(cmp.Or(p.Patch, p.Path)), []byte("["))
		})
	}
}
