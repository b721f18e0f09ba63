package lifecycle

import (
	"encoding/json"
	"os"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/test/internal/manual"
)

// upgrade takes the installation from the release to the current package, back with the release's package alone, and
// forward again. One root rotation lasts through all three. Each link keeps its held connection throughout.
func (s *site) upgrade() {
	if os.Getenv("LIFECYCLE_UPGRADE") == "never" {
		return
	}
	install := manual.Commands(s, productionGuide, "Upgrade the hosts")[0]
	oldRoot := s.root()
	s.enter(s.server(), "chancery rotate start --root --now --share 50")

	s.installEverywhere(currentPackage, install)
	s.expectFormat(14)
	s.server().Await("chancery rotate status", "new root: issued to 50 %")
	s.reportLosses("the upgrade")

	s.installEverywhere(releasedPackage, s.replace(install, "apt install", "apt install -y --allow-downgrades"))
	s.expectFormat(14)
	s.server().Expect("chancery rotate status", "new root: issued to 50 %")
	s.reportLosses("the rollback")

	s.enter(s.server(), "chancery rotate issue --share 100")
	s.installEverywhere(currentPackage, install)
	s.enter(s.server(), "chancery rotate status -w")
	if s.root() == oldRoot {
		s.Errorf("a workload still %s", oldRoot)
	}
}

// installEverywhere installs a package on one server at a time, and then on the machines.
func (s *site) installEverywhere(deb, command string) {
	s.deb = deb
	s.upgrading = true
	defer func() { s.upgrading = false }()
	for _, h := range slices.Concat(s.servers, s.machines) {
		s.installPackage(h, command)
		h.Run(`test "$(dpkg-query -Wf '${Version}' chancery)" = "$(dpkg-deb -f ` + deb + ` Version)"`)
		var running string
		s.poller.between(func() { running = h.Run("readlink /proc/[0-9]*/exe || true") })
		if strings.Contains(running, "(deleted)") {
			s.Errorf("%s still runs the old binary:\n%s", h.Name, running)
		}
		if slices.Contains(s.servers, h) {
			s.checkStatus("")
		}
	}
	s.checkStatus("")
}

// expectFormat reads the format of the stored state, and changes nothing.
func (s *site) expectFormat(want int) {
	s.Helper()
	var format struct{ From int }
	s.check(json.Unmarshal([]byte(s.server().Run("chancery state upgrade --dry-run -o json 2>/dev/null")), &format))
	if format.From != want {
		s.Errorf("the state has format %d; want %d", format.From, want)
	}
}
