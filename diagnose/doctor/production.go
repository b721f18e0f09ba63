package doctor

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/admin/portforward"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/server"
)

const (
	// maxBackupAge allows for a daily backup.
	maxBackupAge = 26 * time.Hour
	// maxScrapeAge is how recently something must have read the metrics.
	maxScrapeAge = 10 * time.Minute
	// checkedProduction names the checks of addProductionAdvice.
	checkedProduction = "production list (except alert rules, and where backups and logs go)"
)

// productionOf returns what a server knows about its own readiness for production.
func productionOf(in server.Examination) *status.Production {
	return &status.Production{
		Kubernetes: in.Settings.State.Kubernetes != nil, AuditStdout: in.Settings.AuditStdout,
		LastBackup: in.Settings.Backups.LastBackup(in.State.Document.RecoveryKey),
		Scraped:    time.Since(in.Scraped) < maxScrapeAge,
		Advice:     slices.Concat(crossAdvice(in), heldAdvice(in), crlGapAdvice(in)),
	}
}

// heldAdvice asks for `siblings` before the first revocation needs it.
func heldAdvice(in server.Examination) []string {
	if in.HeldAdvice == "" {
		return nil
	}
	return []string{in.HeldAdvice}
}

// crossAdvice explains the choice to serve a cross-certificate, now or after the next rotation.
func crossAdvice(in server.Examination) (lines []string) {
	const page = " (docs/integrations/verifiers.md#rescue-a-program-that-has-only-the-old-root)."
	if in.CrossHarm != "" {
		lines = append(lines, "This CA serves a cross-certificate, or is about to. A program with only the old root "+
			"needs it. But it "+in.CrossHarm+page)
	}
	if serve := in.Settings.Rotation.CrossSign; serve != nil && *serve {
		lines = append(lines, "With `rotation.crossSign: true`, the next root rotation breaks programs that use "+
			"java-spiffe. Remove that key and restart the servers, unless some programs cannot load new roots"+page)
	}
	return lines
}

// addProductionAdvice advises on each step of the production guide that a running CA lacks, in the guide's order. The
// first step, the recovery key, is covered by advice.
func (d *diagnoses) addProductionAdvice(ctx context.Context, r *status.Report) {
	if len(d.production) == 0 {
		return
	}
	// Merge the replicas' reports. One replica's backup is enough, but each must be scraped and export its audit log.
	all := status.Production{Scraped: true, AuditStdout: true}
	for _, p := range d.production {
		all.Kubernetes = p.Kubernetes
		all.LastBackup = clock.Later(all.LastBackup, p.LastBackup)
		all.Scraped = all.Scraped && p.Scraped
		all.AuditStdout = all.AuditStdout && p.AuditStdout
		all.Advice = append(all.Advice, p.Advice...)
	}
	advise := func(missing bool, problem, onHosts, withHelm string) {
		remedy := onHosts
		if all.Kubernetes {
			remedy = withHelm
		}
		if missing {
			r.Advice = append(r.Advice, problem+". "+remedy+" (docs/install/production.md).")
		}
	}
	var cluster portforward.Protection
	var readErr error
	if all.Kubernetes {
		cluster, readErr = portforward.ProtectionOf(ctx, d.address)
	}
	advise(readErr != nil, fmt.Sprint("The backups and the namespaces' protection were not checked: ", readErr), "",
		"Run `kubectl chancery doctor` as a cluster admin")
	advise(readErr == nil && time.Since(clock.Later(all.LastBackup, cluster.LastBackup)) > maxBackupAge,
		"There is no backup from the last day, or it lacks the recovery key",
		"Run `chancery backup -o FILE`, or start chancery-backup.service", "Run the CronJob chancery-backup")
	advise(len(r.Installation.Replicas) < 2, "This CA has one server, so its outage stops all renewals",
		"Add a second one", "Raise server.replicas")
	advise(cluster.OnlyNode != "", "All servers run on node "+cluster.OnlyNode+", so its outage stops all renewals", "",
		"Delete one of their pods once another node has room, or require separate nodes in server.affinity")
	advise(all.Kubernetes && readErr == nil && !cluster.Namespaces, "Deleting a namespace can destroy this CA", "",
		"Set protectNamespaces=true")
	advise(!all.Scraped, "Not every server's metrics were read in the last 10 minutes, so alerts may not fire",
		"Give Prometheus the targets and the rules", "Set monitoring.enabled=true. If it is set, check that "+
			"Prometheus selects monitoring.labels, and runs in networkPolicy.metricsNamespace")
	advise(!all.AuditStdout, "Not every server exports its audit log",
		"Set `auditStdout: true`, unless a collector reads the file", "Set logging.audit=true")
	r.Advice = append(r.Advice, collect.Distinct(all.Advice)...)
	r.Checked = append(r.Checked, checkedProduction)
}
