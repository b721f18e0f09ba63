package operator

import (
	"testing"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/roles"
)

func TestViewersCannotTakeAllReaders(t *testing.T) {
	var s slots
	var releases []func()
	for range 2 { // the second round shows that all slots came back
		for i, c := range []struct {
			name string
			role roles.Role
			want bool
		}{
			{"victor", roles.Viewer, true}, {"victor", roles.Viewer, true}, {"victor", roles.Viewer, false},
			{"vera", roles.Viewer, true}, {"vic", roles.Viewer, false},
			{"alice", roles.Admin, true}, {"alice", roles.Admin, false},
		} {
			release, err := s.take(access.WithCaller(t.Context(), access.Caller{Name: c.name, Role: c.role}))
			if (err == nil) != c.want {
				t.Fatalf("call %d, by %s: %v", i, c.name, err)
			} else if err == nil {
				releases = append(releases, release)
			}
		}
		for ; len(releases) > 0; releases = releases[1:] {
			releases[0]()
		}
	}
}
