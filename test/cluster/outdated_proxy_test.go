package cluster

import (
	"regexp"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// The old Envoy has the tag of the default image, so the chart's hook can learn its version only from the servers.
func TestAnUpgradeWaitsForOutdatedProxies(t *testing.T) {
	if !process.Full() {
		t.Skip("set CHANCERY_FULL=1")
	}
	process.Tool(t, process.OldestEnvoy)
	images := buildImages(t)
	runImageScript(t, upgradeData+"image.sh", images)
	runImageScript(t, upgradeData+"old-envoy.sh", images)
	n := startCluster(t, images, 1)

	n.step("install the release, and inject the old Envoy")
	n.sh(strings.Replace(nameProxyImage, "envoy:1", "envoy:old", 1))
	installRelease(n, "released", fast+exposed+" --set mesh.enabled=true,mesh.installCRDs=true")
	checkOut(n, "/images/released/chart", releasedBinary)
	deployHeldConnections(n)
	n.await("kubectl chancery revoke list | grep 'needs Envoy 1.40'", "Envoy")

	n.step("the upgrade is refused")
	checkOut(n, "/src/deploy/helm/chancery", "/images/chancery-*/chancery")
	command := inCheckout + strings.TrimSpace(n.documented(guide, "Upgrade"))
	refusal := n.sh("(" + command + ") 2>&1 && echo upgraded || true")
	force := regexp.MustCompile(`--set force=[\w-]+`).FindString(refusal)
	if force == "" || !strings.Contains(refusal, "outdated proxies") || strings.HasSuffix(refusal, "upgraded") {
		n.Fatalf("the upgrade must be refused for the outdated proxies:\n%s", refusal)
	}

	n.step("the admin overrides that")
	upgrade(n, 2, strings.Replace(command, "helm upgrade", "helm upgrade "+force, 1))
	n.await("kubectl chancery status || true", "the proxy of back/ledger is refused")
}
