package server

import (
	"testing"

	"github.com/chancery-project/chancery/internal/policies"
)

func TestRotationsIgnoreAWebhookThatOnlyWarns(t *testing.T) {
	s := new(Settings)
	s.Policy = &policies.Config{Webhook: new(policies.WebhookConfig)}
	for variable, want := range map[string]bool{"": true, "true": false} {
		t.Setenv("CHANCERY_WEBHOOK_ONLY_WARNS", variable)
		if got := s.needsWebhooks(); got != want {
			t.Errorf("with the variable %q, rotations need the webhook: %t", variable, got)
		}
	}
}
