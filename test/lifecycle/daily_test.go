package lifecycle

import (
	"strings"

	"github.com/chancery-project/chancery/test/internal/manual"
	"github.com/chancery-project/chancery/test/internal/mishaps"
)

func (s *site) addMachine(name string) {
	h := s.newHost(name)
	create := s.replace(manual.Commands(s, installGuide, "Create a join token")[0], "vm1", name)
	token := s.find(s.server().Run(create+`echo "$TOKEN"`), `\S+$`)
	start := manual.Commands(s, installGuide, "Start an agent")
	h.Expect("TOKEN="+token+"\n"+start[0], "Enrolled as machine "+name)
	s.server().Await(start[1], "spiffe://"+s.domain+"/machine/"+name)
	s.machines = append(s.machines, h)

	h.Run("useradd job")
	s.writeIDs(h)
	s.server().Run("chancery registration create --id /job --selector user:job --keys-in-memory --machine " + name)
}

// removeMachine retires the newest machine.
func (s *site) removeMachine() {
	last := len(s.machines) - 1
	h := s.machines[last]
	s.machines = s.machines[:last]
	s.enter(s.server(), s.replace(manual.Commands(s, "identities/machines.md", "Eviction")[0], "db1", h.Name))
	h.Await("! runuser -u job -- chancery svid fetch", "machine_evicted")
	registration := s.find(s.server().Run("chancery registration list"), `(?m)^(\w+) .*`+h.Name)
	s.enter(s.server(), "chancery registration delete "+registration)
	h.Run("apt-get purge -y chancery")
	h.PowerOff()
}

func (s *site) runJobs() {
	for _, h := range s.machines {
		h.Run("for run in 1 2 3; do " + jobThatCalls(s.judges...) + "; done")
	}
}

// as returns the start of a remote admin's command.
func as(admin string) string {
	return "CHANCERY_ADMIN=tls://ca.example.org:8445 CHANCERY_ADMIN_CREDENTIALS=$PWD/" + admin + " chancery "
}

func (s *site) setAdmins(names ...string) {
	prefix := "spiffe://" + s.domain + "/admin/"
	list := prefix + strings.Join(names, ", "+prefix)
	s.onServers("sed -i /^admins:/d " + serverConfig + "; echo 'admins: [" + list + "]' >>" + serverConfig +
		"; systemctl reload chancery-server")
}

func (s *site) addAdmins() {
	s.laptop = s.newHost("laptop")
	s.setAdmins("alice", "bob")
	s.logIn("alice")
	s.logIn("bob")
}

// logIn gives an admin a new certificate, and uses it.
func (s *site) logIn(admin string) {
	s.enter(s.server(), "chancery admin-cert create /admin/"+admin+" --write "+admin)
	s.server().CopyTo(s.laptop, admin)
	s.laptop.Expect(as(admin)+"whoami", "spiffe://"+s.domain+"/admin/"+admin)
}

func (s *site) removeAdmin() {
	s.setAdmins("alice")
	for _, server := range s.servers {
		whoami := "whoami --admin tls://" + server.Address + ":8445"
		s.laptop.Expect("! "+as("bob")+whoami, "neither an admin nor a viewer")
		s.laptop.Expect(as("alice")+whoami, "/admin/alice")
	}
}

func (s *site) rotateLogs() {
	const log = "/var/lib/chancery/audit.jsonl"
	for _, h := range s.servers {
		h.Write("/etc/logrotate.d/chancery",
			log+" {\nrotate 4\ncompress\ndelaycompress\npostrotate\nsystemctl reload chancery-server\nendscript\n}\n")
		h.Run("logrotate --force /etc/logrotate.d/chancery; test -s " + log + ".1")
		h.Run("chancery join-token create --name after-logrotate --server ca.example.org:8443 --ttl 1m")
		h.Expect("cat "+log, "after-logrotate")
	}
}

func (s *site) enableTokens() {
	s.onServers("echo 'jwt: {ttl: 5s}' >>" + serverConfig + "; systemctl reload chancery-server")
}

func (s *site) restartServers() { s.onServers("systemctl restart chancery-server") }

func (s *site) restartAgents() {
	for _, h := range s.machines {
		h.Run("systemctl restart chancery-agent")
	}
}

func (s *site) restartDatabase() { s.database.Run("systemctl restart 'postgresql@*'") }

func (s *site) rebootServer() {
	s.powerOffServer(s.server())
	s.powerOnServer(s.server())
}

func (s *site) rebootMachines() {
	s.withoutAgent(s.diskHost(), mishaps.UnmountDisk)
	for _, h := range s.machines {
		s.without(func(p *program) bool { return p.host == h }, func() {
			h.PowerOff()
			h.PowerOn()
		})
	}
}
