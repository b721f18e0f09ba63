package release

import (
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/internal/hosts"
	"github.com/chancery-project/chancery/test/internal/manual"
)

const (
	units     = " chancery-server chancery-agent chancery-files@billing"
	asServer  = "runuser -u chancery -- chancery "
	config    = " -c /etc/chancery/server.yaml"
	showRoots = asServer + "authority show -o pem" + config
	fetch     = "runuser -u billing -- chancery svid fetch"
	billingID = "spiffe://corp.test/billing"
)

// machine is a minimal Debian that has the release at /dist.
type machine struct {
	*hosts.Host
	t *testing.T
}

func boot(t *testing.T, d dist) *machine {
	return &machine{hosts.NewNetwork(t, "debian", d.dir+":/dist").Boot("vm1", "10.0.0.2"), t}
}

// TestReleasePackages takes each package through its life cycle on a machine with systemd. Debian's rpm installs the
// rpm.
func TestReleasePackages(t *testing.T) {
	d := openDist(t)
	backUpNow := manual.Commands(t, "install/production.md", "Check the backups")[0]
	for format, commands := range map[string]struct{ install, reinstall, remove, list string }{
		"deb": {"apt-get install -y", "apt-get install -y --reinstall", "apt-get purge -y chancery", "dpkg -L chancery"},
		"rpm": {"rpm --nodeps --install", "rpm --nodeps --reinstall", "rpm --erase chancery", "rpm -ql chancery"},
	} {
		t.Run(format, func(t *testing.T) {
			m := boot(t, d)
			file := " /dist/" + filepath.Base(d.file("linux/"+runtime.GOARCH, format))
			m.Run(commands.install + file)
			m.Expect("kubectl-chancery --help", "kubectl chancery")
			// A minimal system may not unpack man pages, but still lists them.
			m.Expect(commands.list, "/usr/share/man/man1/chancery.1.gz")
			m.Expect(commands.list, "/usr/share/man/man1/chancery-rotate-start.1.gz")
			m.expectStopped()
			m.setUp()
			roots := m.Run(showRoots)

			t.Log("reload")
			m.Run("echo 'profile: {defaultTTL: long}' >>/etc/chancery/server.yaml")
			m.Expect("systemctl reload chancery-server || echo refused", "refused")
			m.Run("sed -i 's/: long}/: 2h}/' /etc/chancery/server.yaml; systemctl reload chancery-server")
			m.Await("journalctl -u chancery-server", "config reloaded")

			t.Log("backups")
			m.checkBackups(backUpNow)

			t.Log("upgrade")
			const invocations = "systemctl show --value -p InvocationID" + units
			before := strings.Fields(m.Run(invocations))
			m.Run("systemctl stop chancery-backup.timer") // as under a release that did not start it
			m.Run(commands.reinstall + file)
			m.Run("systemctl is-active chancery-backup.timer")
			after := strings.Fields(m.Run(invocations))
			if len(after) != 3 || slices.ContainsFunc(after, func(id string) bool { return slices.Contains(before, id) }) {
				t.Errorf("the upgrade must restart each unit; their invocations were %v and are %v", before, after)
			}
			m.awaitServing(roots)

			t.Log("reboot")
			m.PowerOff()
			m.PowerOn()
			m.awaitServing(roots)

			t.Log("remove")
			m.Run(commands.remove)
			m.expectStopped()
			m.Run("test ! -e /usr/bin/chancery -a ! -e /usr/share/man/man1/chancery.1.gz")

			t.Log("install again: the CA and the enrollment are still there")
			m.Run(commands.install + file)
			m.Run(setTrustDomain + "; systemctl start" + units)
			m.awaitServing(roots)
		})
	}
}

// TestReleaseWithoutAPackage installs the units from the archive, as the guide says.
func TestReleaseWithoutAPackage(t *testing.T) {
	d := openDist(t)
	m := boot(t, d)
	m.Run("cd /root; tar -xf /dist/" + filepath.Base(d.file("linux/"+runtime.GOARCH, "tar.gz")) +
		"\ninstall chancery /usr/local/bin; cd systemd\n" + manual.Commands(m.t, "identities/machines.md", "Without a package")[0])
	m.setUp()
}

const setTrustDomain = "sed -i s/example.org/corp.test/ /etc/chancery/server.yaml"

// setUp starts a server and an agent as the guide says, and the files unit for the user billing.
func (m *machine) setUp() {
	m.t.Helper()
	m.Run(setTrustDomain + "; useradd billing")
	m.Run(manual.Commands(m.t, "install/hosts.md", "Start a server")[0])
	m.Expect("chancery status", "corp.test") // the unit has waited, and the command finds the config
	token := m.Run(asServer + "join-token create --name vm1 --server 127.0.0.1:8443" + config + " 2>/dev/null")
	m.Run("TOKEN=" + token + "\n" + manual.Commands(m.t, "install/hosts.md", "Start an agent")[0])
	m.Run(asServer + "registration create --machine vm1 --id /billing" + config +
		" --selector user:billing --selector path:$(command -v chancery)")
	m.Await(fetch, billingID)
	m.Expect("chancery svid fetch", "vm1")
	m.Expect("runuser -u nobody -- chancery svid fetch || true", "not_registered")

	m.Run(asServer + "registration create --machine vm1 --id /files" + config +
		" --selector unit:chancery-files@billing.service")
	m.Run("mkdir /etc/chancery/files; echo ID=/files >/etc/chancery/files/billing.env") // /billing matches too
	m.Run("systemctl enable --now chancery-files@billing")
	m.Expect("runuser -u billing -- cat /run/chancery-files/billing/*.pem", "PRIVATE KEY")
	m.Await("journalctl -u chancery-files@billing", "spiffe://corp.test/files")
	m.Expect("systemctl show --value -p NRestarts"+units+" | xargs", "0 0 0")
}

// checkBackups expects the first backup without any command, and then takes another.
func (m *machine) checkBackups(backUpNow string) {
	m.t.Helper()
	const dir = "/var/backups/chancery/"
	m.Await("chancery state import --dry-run $(ls "+dir+"backup-2* | tail -1)"+config, "The export is valid")
	m.Expect("chancery doctor | grep -c 'no backup' || true", "0")
	m.Run("systemctl start chancery-backup; systemctl start chancery-backup") // their names must differ
	m.Run("cd " + dir + "; touch -d yesterday backup-own.json $(seq -f backup-19990101-%06g.json 50)")
	m.Run(backUpNow)
	m.Expect("ls "+dir+"backup-[12]* | wc -l", "48")
	m.Run("test -e " + dir + "backup-own.json")

	m.t.Log("a backup that cannot work leaves no failed unit")
	const start = "systemctl start chancery-backup; ! systemctl is-failed chancery-backup"
	m.Run("mv " + dir + " /root/backups; " + start)
	m.Run("mv /root/backups " + dir)
	m.Run("mv /etc/chancery/server.yaml /root; " + start)
	m.Run("mv /root/server.yaml /etc/chancery")
}

func (m *machine) awaitServing(roots string) {
	m.t.Helper()
	m.Await("systemctl show --value -p SubState"+units+" | xargs", "running running running")
	m.Await(showRoots, roots)
	m.Await(fetch, billingID)
}

func (m *machine) expectStopped() {
	m.t.Helper()
	out := m.Run(`systemctl list-units --no-legend --state=active,activating 'chancery*.service'
		find /etc/systemd -name 'chancery*'`)
	if out != "" {
		m.t.Fatalf("units are running or enabled:\n%s", out)
	}
}
