package lifecycle

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/test/internal/hosts"
	"github.com/chancery-project/chancery/test/internal/mishaps"
	"github.com/chancery-project/chancery/test/process"
)

const (
	logPipe     = "/var/log/chancery.pipe"
	loggedUnits = "chancery-agent chancery-files@nginx"
	typoFinding = `config.invalid .*\bviewer\b`
)

// The disk and the log fail on different machines, so that a lost request shows its cause.
func (s *site) logHost() *hosts.Host  { return s.program("nginx").host }
func (s *site) diskHost() *hosts.Host { return s.program("envoy").host }

// mishapLifetime is that of the judges' SVIDs while the disk is full.
func mishapLifetime() time.Duration {
	if process.Full() {
		return time.Minute
	}
	return 20 * time.Second
}

// prepareMishaps gives one agent a disk of its own. The other agent and the writer of files log to a collector.
func (s *site) prepareMishaps() {
	s.withoutAgent(s.diskHost(), mishaps.MountDisk)

	h := s.logHost()
	h.Write("/etc/systemd/system/collector.service", "[Service]\nExecStart=sh -c 'exec cat <>"+logPipe+"'\n")
	h.Write("/run/log.conf", "[Unit]\nWants=collector.service\n[Service]\nStandardOutput=file:"+logPipe+"\n")
	h.Run("mkfifo " + logPipe + `
		for unit in ` + loggedUnits + `; do install -Dm644 -t /etc/systemd/system/$unit.service.d /run/log.conf; done
		systemctl daemon-reload
		systemctl restart ` + loggedUnits)
}

func (s *site) withoutAgent(h *hosts.Host, script string) {
	h.Run("systemctl stop chancery-agent\n" + script + "systemctl start chancery-agent")
}

func (s *site) stallLog() {
	s.setJudgesLifetime(mishapLifetime())
	s.awaitLifetime(mishapLifetime())
	s.logHost().Run(`for pid in $(systemctl show -P MainPID ` + loggedUnits + `); do
			test /proc/$pid/fd/2 -ef ` + logPipe + `
		done
		systemctl kill -s STOP collector
		` + mishaps.FillPipe(logPipe))
}

func (s *site) fillDisk() {
	s.diskHost().Run(mishaps.FillDisk)
	s.diskFullSince = time.Now()
	s.runJobs()
}

// freeDisk first lets three lifetimes pass.
func (s *site) freeDisk() {
	time.Sleep(time.Until(s.diskFullSince.Add(3 * mishapLifetime())))
	s.check(s.judgesServe(mishapLifetime()))
	s.checkStatus("")
	s.diskHost().Run(mishaps.FreeDisk)
	s.diskFullSince = time.Time{}
	s.expectNoCrash(s.diskHost(), "chancery-agent")
}

func (s *site) resumeLog() {
	h := s.logHost()
	cursor := s.find(h.Run("journalctl -n 1 --show-cursor"), `cursor: (\S+)`)
	h.Run(mishaps.PipeIsFull(logPipe) + "systemctl kill -s CONT collector")
	h.Await(fmt.Sprintf("journalctl -u collector --after-cursor '%s' | grep renewed", cursor), "identity renewed")
	s.expectNoCrash(h, loggedUnits)
	s.setJudgesLifetime(0)
}

func (s *site) expectNoCrash(h *hosts.Host, units string) {
	s.Helper()
	h.Run("for count in $(systemctl show -P NRestarts " + units + "); do test $count = 0; done")
}

// mistypeSetting writes viewer for viewers.
func (s *site) mistypeSetting() {
	const key = `\bviewer\b`
	h := s.server()
	h.Run("echo 'viewer: [spiffe://" + s.domain + "/admin/victor]' >>" + serverConfig)
	s.find(s.enter(h, "! chancery config check -c "+serverConfig), key)
	// systemctl prints no command's output, and refers to the journal. The server's own line there does not count.
	s.find(s.enter(h, "! systemctl reload chancery-server"), "journalctl")
	h.Await(`journalctl -t chancery | grep -vF "[$(systemctl show -P MainPID chancery-server)]" | grep '`+key+`'`, "")

	s.revoke()
	const newest = "ls /var/backups/chancery/backup-*.json | tail -1"
	before := h.Run(newest)
	if h.Run("systemctl start chancery-backup; "+newest) == before {
		s.Errorf("the newest backup is still %s", before)
	}
}

func (s *site) removeTypo() {
	s.server().Run("sed -i /^viewer:/d " + serverConfig)
	s.enter(s.server(), "chancery config check -c "+serverConfig+"; systemctl reload chancery-server")
}
