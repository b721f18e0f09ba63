package main

import (
	"os"
	"strings"
	"testing"
)

// machineSite returns a site, its server, and a function that runs an admin command.
func machineSite(t *testing.T) (s *site, server *program, admin func(string) string) {
	if testing.Short() {
		t.Skip("runs a server and an agent: not under -short")
	}
	t.Parallel()
	s = initialized(t, "")
	return s, s.serve(), func(command string) string { return s.sh("chancery " + command + " -c server.yaml") }
}

// machineAgent starts the agent of the machine vm1, and enrolls it first unless it has a state.
func (s *site) machineAgent() *program {
	s.t.Helper()
	if _, err := os.Stat(s.path("vm1")); err != nil {
		s.until("a join token", func() bool {
			_, err := s.try("umask 077; chancery join-token create -c server.yaml --name vm1 >join-token")
			return err == nil
		}, s.readiness)
		s.sh("chancery join --token-file join-token --state-dir vm1")
	}
	return s.start("agent", "--state-dir", "vm1", "--socket", s.path("agent.sock"), "--metrics", "127.0.0.1:0")
}

func TestARefusedMachineReturnsWithALaterBackup(t *testing.T) {
	s, server, admin := machineSite(t)
	admin("state export -o early.json")
	agent := s.machineAgent()
	hasSVID := func() bool { return s.svid() != "" }
	s.until("the machine has an SVID", hasSVID, agent.out.String)
	admin("state export -o later.json")
	restore := func(backup string) {
		server.stop()
		s.sh("rm store/*")
		admin("state import " + backup + " --as test --confirm cluster.local")
		server = s.serve()
	}
	awaitRefusal := func() {
		t.Helper()
		s.until("the machine is refused", func() bool {
			out, _ := s.try("chancery svid fetch --socket agent.sock")
			return strings.Contains(out, "machine_evicted")
		}, agent.out.String)
	}
	restore("early.json")
	awaitRefusal()
	agent.stop()
	agent = s.machineAgent()
	awaitRefusal()
	restore("later.json")
	s.until("the machine has an SVID again", hasSVID, agent.out.String)
}

func TestAgentsRememberARecoveryKeyThatARestoreDrops(t *testing.T) {
	s, server, admin := machineSite(t)
	agent := s.machineAgent()
	s.until("the machine has an SVID", func() bool { return s.svid() != "" }, agent.out.String)
	admin("state export -o backup.json")
	admin("recovery-key create first.key")
	s.until("the agent has the key", func() bool { return strings.Contains(agent.out.String(), "learned the recovery key") },
		agent.out.String)
	server.stop()
	s.sh("rm store/*")
	admin("state import backup.json --as test --confirm cluster.local")
	s.serve()
	var doctor string
	differs := func() bool {
		doctor, _ = s.try("chancery doctor -c server.yaml")
		return strings.Contains(doctor, "recovery-key.differs")
	}
	s.until("the finding", differs, func() string { return doctor })
	if !strings.Contains(doctor, "/machine/vm1") || strings.Contains(doctor, "Create it") {
		t.Errorf("doctor does not name the agent, or advises a new key:\n%s", doctor)
	}
	out, err := s.try("chancery recovery-key create second.key -c server.yaml")
	if _, missing := os.Stat(s.path("second.key")); err == nil || missing == nil || !strings.Contains(out, "agents follow") {
		t.Fatalf("a second key is not refused: %v\n%s", err, out)
	}
	admin("recovery-key create second.key --force")
	if !differs() {
		t.Errorf("the second key ends the finding:\n%s", doctor)
	}
	admin("recovery-key create first.key --replace second.key")
	if differs() {
		t.Errorf("the remedy does not end the finding:\n%s", doctor)
	}
}
