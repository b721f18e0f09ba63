package unenforced

import (
	"testing"

	"github.com/chancery-project/chancery/internal/yamldoc"
)

func TestMisplacedNamespaceDefaultIsNamed(t *testing.T) {
	const deny = "{config.linkerd.io/default-inbound-policy: deny}"
	for text, named := range map[string]bool{
		"kind: Namespace\nmetadata: {name: a, annotations: " + deny + "}":                                    false,
		"kind: Namespace\nmetadata: {name: a}":                                                               false,
		"kind: NameSpace\nmetadata: {name: a, annotations: " + deny + "}":                                    true,
		"kind: Namespace\nmetadata: {name: a, anotations: " + deny + "}":                                     true,
		"kind: Namespace\nmetadata: {name: a, labels: " + deny + "}":                                         true,
		"kind: Namespace\nmetadata: {name: a, annotations: {config.linkerd.io/default-inbound-polcy: deny}}": true,
	} {
		docs, err := yamldoc.Read([]byte("apiVersion: v1\n" + text))
		if err != nil {
			t.Fatal(err)
		}
		if why := Why(docs[0]); (why != "") != named {
			t.Errorf("%q: got %q", text, why)
		}
	}
}
