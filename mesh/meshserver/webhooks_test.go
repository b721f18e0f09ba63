package meshserver

import (
	"testing"

	"github.com/chancery-project/chancery/mesh/policyserver"
)

func TestRotationsIgnoreAWebhookThatOnlyWarns(t *testing.T) {
	s := new(Config)
	s.Policy = &policyserver.Config{Webhook: new(policyserver.WebhookConfig)}
	for variable, want := range map[string]bool{"": true, "true": false} {
		t.Setenv("CHANCERY_WEBHOOK_ONLY_WARNS", variable)
		if got := s.needsWebhooks(); got != want {
			t.Errorf("with the variable %q, rotations need the webhook: %t", variable, got)
		}
	}
}
