package manifests

import (
	"bytes"
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/yamldoc"
)

// meshWords finds the API versions and the kinds of objects that configure a mesh.
var meshWords = regexp.MustCompile(`(?i)(istio\.io|linkerd\.io|kuma\.io|smi-spec\.io|chancery\.dev)/v\d|` +
	`default-inbound-policy|(kind|type)\W+(\w*(Authorization|Authentication|Permission)|ExternalService|Server\b)`)

// searchable removes NUL bytes, so that a policy in an encoding that cannot be read is reported rather than skipped.
func searchable(data []byte) []byte { return bytes.ReplaceAll(data, []byte{0}, nil) }

// mayRestrict reports whether a file, which need not be valid, may have an object that configures a mesh.
func mayRestrict(data []byte) bool { return meshWords.Match(searchable(data)) }

// Unrelated reports whether a file is clearly not meant to hold objects for a mesh. Examples are another tool's config,
// and the Helm template of a Deployment.
func Unrelated(data []byte) bool {
	values, err := yamldoc.Values(data)
	if err == nil {
		return len(values) > 0 && !slices.ContainsFunc(values, resemblesObject)
	}
	isManifest := bytes.Contains(searchable(data), []byte("kind")) && !bytes.Contains(data, []byte("{{"))
	return !isManifest && !mayRestrict(data)
}

// resemblesObject reports whether a value has a top-level field of a Kubernetes object, or a type with an upper-case
// letter, as Kuma's universal format has.
func resemblesObject(value []byte) bool {
	var top struct {
		Kind, Metadata, Spec, Items json.RawMessage
		APIVersion, Type            string
	}
	if json.Unmarshal(value, &top) != nil {
		return mayRestrict(value) || bytes.Contains(value, []byte(`"apiVersion"`))
	}
	hasField := len(top.Kind)+len(top.Metadata)+len(top.Spec)+len(top.Items) > 0
	return hasField || strings.Contains(top.APIVersion, "/") || top.Type != strings.ToLower(top.Type)
}
