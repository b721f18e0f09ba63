package inject

import (
	"slices"
	"strings"
	"testing"
)

func TestMetricsFollowTheAnnotationAndThenTheConfig(t *testing.T) {
	for _, c := range []struct {
		config     bool
		annotation string
		want       bool
	}{{false, "", false}, {true, "", true}, {false, "true", true}, {true, "false", false}} {
		in := must(New(Config{Image: "chancery:1", Metrics: c.config}))
		args := must(in.bootstrapFlags(map[string]string{metricsAnnotation: c.annotation}))
		if slices.Contains(args, "--metrics") != c.want {
			t.Errorf("%+v: the arguments are %q", c, args)
		}
	}
	_, rejection := admit(`{metadata: {annotations: {chancery.dev/metrics: "sure"}}, spec: {containers: [{name: a}]}}`)
	if !strings.Contains(rejection, "use true or false") {
		t.Errorf("the rejection is %q", rejection)
	}
}
