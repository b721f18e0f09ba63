package lifecycle

import (
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/internal/manual"
)

const backupGuide = "operate/recovery.md"

func (s *site) backUp() {
	s.server().Run("rm -f backup.json config-and-key.tar") // the admin has moved the previous ones off the host
	commands := manual.Commands(s, backupGuide, "Back up a host")
	s.server().Expect(strings.Join(commands, ""), "The export is valid")
}

// unplugServer first makes all agents connect to that server.
func (s *site) unplugServer() {
	for _, h := range s.servers[:2] {
		h.Run("systemctl stop chancery-server")
	}
	s.servers[2].Await("chancery status || test $? = 2", fmt.Sprint(len(s.machines), " with the latest roots"))
	s.onServers("systemctl start chancery-server")
	s.powerOffServer(s.servers[2])
}

// leaveServerOff lasts as long as a replica may be silent without a finding.
func (s *site) leaveServerOff() { time.Sleep(3 * time.Minute) }

func (s *site) replaceServer() {
	s.follow(s.server(), backupGuide, "One server is lost", "ca-2", "ca3")
	s.servers = s.servers[:2]
	s.addServer("ca3")
}

// restore loses the database, and the first server's state, config and key.
func (s *site) restore() {
	s.backUp()
	root := s.root()
	commands := manual.Commands(s, backupGuide, "Restore a host")
	others := s.servers[1:]
	for _, h := range others {
		h.Run("systemctl stop chancery-server")
	}
	s.enter(s.server(), commands[0]+"rm /etc/chancery/*")
	s.sql("DROP DATABASE chancery (FORCE); DROP ROLE chancery;")

	s.createDatabase()
	s.find(s.enter(s.server(), commands[1]+commands[2]), "machine/vm2")
	for _, h := range others {
		h.Run("systemctl start chancery-server")
	}
	s.find(s.follow(s.server(), backupGuide, "After a restore"), "Verdict: it can start")
	s.backUp()
	if s.root() != root {
		s.Error("the restore has changed the root")
	}
}
