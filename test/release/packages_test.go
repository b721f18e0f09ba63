package release

import (
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
)

const (
	units     = " chancery-server chancery-agent chancery-files@billing"
	asServer  = "runuser -u chancery -- chancery "
	config    = " -c /etc/chancery/server.yaml"
	showRoots = asServer + "authority show -o pem" + config
	fetch     = "runuser -u billing -- chancery svid fetch"
	billingID = "spiffe://corp.test/billing"
)

// TestReleasePackages takes each package through its life cycle on a machine with systemd. Debian's rpm installs the
// rpm.
func TestReleasePackages(t *testing.T) {
	d := openDist(t)
	scheduleBackups := commands(t, "guides/production.md", "Schedule backups")[0]
	for format, commands := range map[string]struct{ install, reinstall, remove string }{
		"deb": {"apt-get install -y", "apt-get install -y --reinstall", "apt-get purge -y chancery"},
		"rpm": {"rpm --nodeps --install", "rpm --nodeps --reinstall", "rpm --erase chancery"},
	} {
		t.Run(format, func(t *testing.T) {
			m := boot(t, d)
			file := " /dist/" + filepath.Base(d.file("linux/"+runtime.GOARCH, format))
			m.sh(commands.install + file)
			m.expect("kubectl-chancery --help", "kubectl chancery")
			m.expectStopped()
			m.setUp()
			roots := m.sh(showRoots)

			t.Log("reload")
			m.sh("echo 'profile: {defaultTTL: long}' >>/etc/chancery/server.yaml")
			m.expect("systemctl reload chancery-server || echo refused", "refused")
			m.sh("sed -i 's/: long}/: 2h}/' /etc/chancery/server.yaml; systemctl reload chancery-server")
			m.await("journalctl -u chancery-server", "config reloaded")

			t.Log("backups")
			m.sh("touch -d yesterday $(seq -f /var/backups/chancery/backup-old-%g.json 50)")
			m.sh(scheduleBackups)
			m.await("ls /var/backups/chancery | wc -l", "48")
			m.expect("chancery state import --dry-run /var/backups/chancery/backup-2*"+config, "The export is valid")
			m.expect("chancery doctor | grep -c 'no backup' || true", "0")

			t.Log("upgrade")
			const invocations = "systemctl show --value -p InvocationID" + units
			before := strings.Fields(m.sh(invocations))
			m.sh(commands.reinstall + file)
			after := strings.Fields(m.sh(invocations))
			if len(after) != 3 || slices.ContainsFunc(after, func(id string) bool { return slices.Contains(before, id) }) {
				t.Errorf("the upgrade must restart each unit; their invocations were %v and are %v", before, after)
			}
			m.awaitServing(roots)

			t.Log("reboot")
			m.powerOff()
			m.powerOn()
			m.awaitServing(roots)

			t.Log("remove")
			m.sh(commands.remove)
			m.expectStopped()
			m.sh("test ! -e /usr/bin/chancery")

			t.Log("install again: the CA and the enrollment are still there")
			m.sh(commands.install + file)
			m.sh(setTrustDomain + "; systemctl start" + units)
			m.awaitServing(roots)
		})
	}
}

// TestReleaseWithoutAPackage installs the units from the archive, as the guide says.
func TestReleaseWithoutAPackage(t *testing.T) {
	d := openDist(t)
	m := boot(t, d)
	m.sh("cd /root; tar -xf /dist/" + filepath.Base(d.file("linux/"+runtime.GOARCH, "tar.gz")) +
		"\ninstall chancery /usr/local/bin; cd systemd\n" + commands(m.T, "reference/machines.md", "Without a package")[0])
	m.setUp()
}

const setTrustDomain = "sed -i s/example.org/corp.test/ /etc/chancery/server.yaml"

// setUp starts a server and an agent as the guide says, and the files unit for the user billing.
func (m *machine) setUp() {
	m.Helper()
	m.sh(setTrustDomain + "; useradd billing")
	m.sh(commands(m.T, "start/install-hosts.md", "Start a server")[0])
	m.expect("chancery status", "corp.test") // the unit has waited, and the command finds the config
	token := m.sh(asServer + "join-token create --name vm1 --server 127.0.0.1:8443" + config + " 2>/dev/null")
	m.sh("TOKEN=" + token + "\n" + commands(m.T, "start/install-hosts.md", "Start an agent")[0])
	m.sh(asServer + "registration create --machine vm1 --id /billing" + config +
		" --selector user:billing --selector path:$(command -v chancery)")
	m.await(fetch, billingID)
	m.expect("chancery svid fetch", "vm1")
	m.expect("runuser -u nobody -- chancery svid fetch || true", "not_registered")

	m.sh(asServer + "registration create --machine vm1 --id /files" + config +
		" --selector unit:chancery-files@billing.service")
	m.sh("systemctl enable --now chancery-files@billing")
	m.expect("runuser -u billing -- cat /run/chancery-files/billing/*.pem", "PRIVATE KEY")
	m.await("journalctl -u chancery-files@billing", "spiffe://corp.test/files")
	m.expect("systemctl show --value -p NRestarts"+units+" | xargs", "0 0 0")
}

func (m *machine) awaitServing(roots string) {
	m.Helper()
	m.await("systemctl show --value -p SubState"+units+" | xargs", "running running running")
	m.await(showRoots, roots)
	m.await(fetch, billingID)
}

func (m *machine) expectStopped() {
	m.Helper()
	out := m.sh(`systemctl list-units --no-legend --state=active,activating 'chancery*.service'
		find /etc/systemd -name 'chancery*'`)
	if out != "" {
		m.Fatalf("units are running or enabled:\n%s", out)
	}
}
