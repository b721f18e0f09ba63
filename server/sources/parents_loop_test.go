package sources

import (
	"strings"
	"testing"
)

func TestOwnIssuerCannotBeTheParent(t *testing.T) {
	parent := CertManagerConfig{InCluster: true, Namespace: "chancery", Issuer: "chancery", Kind: "ClusterIssuer"}
	if _, err := ParseParent(&ParentConfig{CertManager: &parent}); err != nil {
		t.Errorf("one of cert-manager's issuers: %v", err)
	}
	parent.Group = "chancery.dev"
	_, err := ParseParent(&ParentConfig{CertManager: &parent})
	if err == nil || !strings.Contains(err.Error(), "certManager.group: Chancery's own issuer") {
		t.Errorf("Chancery's own issuer: %v", err)
	}
}
