package linkerd_test

import (
	"fmt"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
)

func namespace(name, annotations string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: Namespace, metadata: {name: %s, annotations: {%s}}}", name, annotations)
}

const defaultPolicy = "config.linkerd.io/default-inbound-policy: "

func TestNamespaceSetsTheDefaultPolicy(t *testing.T) {
	w := newPodScenario(t, nil, linkerd.Config{})
	w.apply(namespace("other", defaultPolicy+"deny"))
	w.expect(everyone, "")
	w.emits(func() { w.apply(namespace("emoji", defaultPolicy+"all-authenticated")) })
	w.expect("M", "U")

	typo := w.put(namespace("emoji", defaultPolicy+"Deny"))
	w.mentions(typo.Warnings, `is "Deny"`)
	w.expect("L", everyone)
	w.apply(server("srv", "accessPolicy: all-unauthenticated"))
	w.expect("U", "")
	w.at(9000).expect("", "U")

	w.annotate("default-inbound-policy", "all-authenticated")
	w.at(9000).expect("M", "U")
	w.workload.Pod = nil // not known to the server
	w.follow()
	w.at(9000).expect("", "M")
	w.attacher.Change("test", nil, []policy.Ref{typo.Ref})
	w.at(9000).expect("U", "")

	if objects, err := w.parser.ParseYAML([]byte(namespace("emoji", "a: b")), ""); len(objects) > 0 || err != nil {
		t.Errorf("a Namespace without defaults gives %v, %v", objects, err)
	}
}
