package lifecycle

import (
	"strings"

	"github.com/chancery-project/chancery/test/internal/manual"
)

const (
	installGuide    = "install/hosts.md"
	productionGuide = "install/production.md"
	replicasSection = "Run two servers for high availability"

	// These stand for the default lifetimes, and for the production guide's longer one.
	firstProfile  = "profile: {defaultTTL: 55s, maxTTL: 1m}"
	longerProfile = "profile: {defaultTTL: 1m, maxTTL: 1m}"
)

func (s *site) install() {
	s.servers = append(s.servers, s.newHost("ca1"))
	s.server().Run("echo '" + firstProfile + "' >>" + serverConfig)
	s.server().Run("echo '" + shortReaders + "' >>" + serverConfig)
	s.follow(s.server(), installGuide, "Start a server")
	s.poller.add(s.server())
	s.addMachine("vm1")
	s.addMachine("vm2")

	register := manual.Commands(s, installGuide, "Register a workload")
	s.machines[0].Run("useradd billing")
	s.enter(s.server(), register[0])
	s.machines[0].Await(register[1], "spiffe://example.org/billing")
}

func (s *site) protectKeys() {
	s.follow(s.server(), productionGuide, "Create a recovery key")
	s.follow(s.server(), productionGuide, "Move the sealing key")
	s.follow(s.server(), productionGuide, "Check the backups")
	s.server().Await("chancery state import --dry-run $(ls -t /var/backups/chancery/*.json | head -1) -c "+serverConfig,
		"The export is valid")
}

func (s *site) addReplicas() {
	s.database = s.boot("db")
	s.database.Run("bash /testdata/postgres.sh")
	s.createDatabase()

	first := s.server()
	s.writeNames(first)
	first.Write("/etc/chancery/db-ca.pem", s.database.Read("/etc/postgresql/cert.pem"))
	first.Run(`cd /etc/chancery
		install -m 600 -o chancery <(echo change-me) db-password
		cp server.yaml old.yaml
		sed -i /^state:/d server.yaml`)
	first.Write(serverConfig, first.Read(serverConfig)+manual.Blocks(s, productionGuide, replicasSection, "yaml")[0])
	screen := s.enter(first, manual.Commands(s, productionGuide, replicasSection)[0])
	s.addServer("ca2")
	s.addServer("ca3")
	first.Run("rm " + s.find(screen, `Then delete (\S+),`))
}

func (s *site) createDatabase() {
	s.sql(manual.Blocks(s, "install/postgres.md", "Set up", "sql")[0])
}

func (s *site) sql(statements string) {
	s.database.Run("runuser -u postgres -- psql -v ON_ERROR_STOP=1 <<'EOF'\n" + statements + "\nEOF")
}

func (s *site) addServer(name string) {
	h := s.newHost(name)
	s.server().CopyTo(h, "/etc/chancery")
	config := s.replace(h.Read(serverConfig), "replica: server", "replica: "+name)
	h.Write(serverConfig, strings.ReplaceAll(config, s.server().Address, h.Address))
	s.find(s.enter(h, manual.Commands(s, productionGuide, replicasSection)[1]), "replica "+name+", .* this server")
	s.servers = append(s.servers, h)
	s.poller.add(h)
	s.writeNames(s.machines...)
}

func (s *site) finishProduction() {
	for _, h := range s.servers {
		screen := s.follow(h, productionGuide, "Monitor the hosts with Prometheus", "10.0.0.5", h.Address)
		s.find(screen, "chancery_server_ready 1")
		s.follow(h, productionGuide, "Export the audit log")
		h.Run("sed -i /^profile:/d " + serverConfig)
		s.follow(h, productionGuide, "Set a longer lifetime on hosts", "profile: {defaultTTL: 12h}", longerProfile)
		s.database.Run("curl -fsS http://" + h.Address + ":9443/metrics") // as Prometheus would
	}
	for _, h := range s.machines {
		h.Run("echo 'metrics: " + h.Address + ":9444' >>/etc/chancery/agent.yaml; systemctl restart chancery-agent")
		s.database.Expect("curl -fsS http://"+h.Address+":9444/metrics", "chancery_agent_")
	}
	s.checkStatus("")
	// Its exit code also depends on whether this machine's clock is synchronized.
	if screen := s.enter(s.server(), "chancery doctor || test $? = 2"); strings.Contains(screen, "advice") {
		s.Errorf("doctor still has advice after the production guide:\n%s", screen)
	}
}
