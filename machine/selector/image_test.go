package selector

import (
	"strings"
	"testing"
)

func TestImageReferences(t *testing.T) {
	a := "@sha256:" + strings.Repeat("a", 64)
	b := "@sha256:" + strings.Repeat("b", 64)
	for _, c := range []struct {
		selector, container string
		want                bool
	}{
		{"nginx:1.27", "nginx:1.27" + a, true},
		{"nginx:1.27", "docker.io/library/nginx:1.27" + a, true},
		{"nginx", "nginx:latest" + a, true},
		{"registry.example:5000/web", "registry.example:5000/web:latest" + a, true},
		{"nginx:1.27", "nginx:1.28" + a, false},
		{"nginx:1.27", "evil.example/nginx:1.27" + a, false},
		{"nginx:1.27", "nginx" + a, false},
		{"nginx", "nginx" + a, false}, // nothing says that it is the latest
		{"nginx" + a, "nginx:1.27" + a, true},
		{"nginx:1.27" + a, "docker.io/library/nginx" + a, true},
		{"registry.example:5000/web" + a, "registry.example:5000/web:2" + a, true},
		{"registry.example:5000/web" + a, "registry.example:5001/web" + a, false},
		{"nginx:1.27" + a, "nginx:1.27" + b, false},
		{"nginx:1.27" + a, "nginx:1.27", false},
		{"nginx" + a, "redis" + a, false},
	} {
		set, err := ParseAll([]string{"container-image:" + c.selector})
		if err != nil {
			t.Fatal(err)
		}
		p := &Process{
			placement: func() (placement, error) { return placement{id: "web", owner: "0"}, nil },
			container: func() (*container, error) { return &container{image: c.container}, nil },
		}
		if got, err := p.matchesContainer(set[0], set); got != c.want || err != nil {
			t.Errorf("%s for a container of %s: got %v, %v", c.selector, c.container, got, err)
		}
	}
}
