package lifecycle

import (
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/test/internal/manual"
)

const (
	rotationGuide   = "operate/rotation.md"
	revocationGuide = "operate/revocation.md"
	migrationGuide  = "operate/migration.md"
	newDomain       = "mesh.example"
)

// root returns the root that a workload gets. There must be only one.
func (s *site) root() string {
	screen := s.machines[0].Run("runuser -u billing -- chancery svid fetch")
	if strings.Count(screen, "trusts ") != 1 {
		s.Fatalf("a workload should trust one root:\n%s", screen)
	}
	return s.find(screen, `trusts .*`)
}

// changeRoot runs commands that replace the root and wait for the end.
func (s *site) changeRoot(commands ...string) (screen string) {
	s.Helper()
	s.expectNewRoot(func() { screen = s.enter(s.server(), strings.Join(commands, "\n")) })
	return screen
}

// expectNewRoot checks that an action replaces the root. It takes the backups that the guides ask for.
func (s *site) expectNewRoot(action func()) {
	s.Helper()
	s.backUp()
	before := s.root()
	action()
	if s.root() == before {
		s.Fatalf("a workload still %s", before)
	}
	s.backUp()
}

func (s *site) rotateRoot() { s.changeRoot(manual.Commands(s, rotationGuide, "Run a rotation")...) }

func (s *site) rotateRootAtOnce() {
	s.changeRoot("chancery rotate start --root --now", "chancery rotate status -w")
}

func (s *site) rollBack() { s.changeRoot("chancery rotate rollback", "chancery rotate status -w") }

// revoke tests revocation against Envoy and nginx, the programs here that check CRLs.
func (s *site) revoke() {
	commands := manual.Commands(s, revocationGuide, "Revoke an identity")
	job := jobThatCalls(s.program("envoy"), s.program("nginx"))
	s.enter(s.server(), s.replace(commands[0]+commands[1], "/billing", "/job"))
	s.machines[0].Await("! "+job, "revoked certificate")
	nginx := s.program("nginx")
	s.machines[0].Await("! "+jobThatCalls(nginx), fmt.Sprint("calling ", nginx.host.Address, ":", nginx.port))
	s.enter(s.server(), s.replace(commands[2], "/billing", "/job"))
	for _, h := range s.machines {
		h.Await(job, "")
	}
}

func (s *site) replaceStolenKey() {
	s.changeRoot(manual.Commands(s, rotationGuide, "Replace a stolen CA key")...)
}

func (s *site) prepareMigration() { s.accept(s.domain, newDomain) }

func (s *site) migrate() {
	s.find(s.enter(s.server(), "chancery trust migrate plan --to "+newDomain), "Start it")
	commands := manual.Commands(s, migrationGuide, "Move the identities")
	screen := s.changeRoot(commands[0], commands[2]) // the block between them is only for a trial
	s.domain = s.find(screen, `Now set trustDomain to (\S+) in each config that has that key`)
}

// cleanUpMigration does what the migration printed at its end. A machine's config must not name a trust domain.
func (s *site) cleanUpMigration() {
	s.accept(newDomain)
	s.onServers(`sed -i -E '/^(trustDomain|admins):/s/example.org/` + newDomain + `/g' ` + serverConfig +
		"; systemctl restart chancery-server")
}
