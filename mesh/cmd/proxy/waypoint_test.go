package proxy

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/mesh/inject"
)

func TestWaypointRefusesBadInput(t *testing.T) {
	for _, c := range []struct{ name, backends, image, want string }{
		{"waypoint", "app=a", "i", "NAMESPACE/NAME"},
		{`shop/a"b`, "app=a", "i", "NAMESPACE/NAME"},
		{"shop/w", "", "i", "--backends is missing"},
		{"shop/w", "app=a app", "i", "not a list of labels"},
		{"shop/w", `app=a"`, "i", "not a list of labels"},
		{"shop/w", "app!=a", "i", "not a list of labels"},
		{"shop/w", "app=a", "", "--image"},
	} {
		var out strings.Builder
		err := printWaypoint(&out, c.name, strings.Fields(c.backends), inject.Config{Image: c.image})
		if err == nil || !strings.Contains(err.Error(), c.want) || out.Len() > 0 {
			t.Errorf("%+v: got %v and %d bytes", c, err, out.Len())
		}
	}
}
