package config

import (
	"testing"
	"time"
)

func TestConfigDurationTakesDays(t *testing.T) {
	if got, err := Duration("ttl", "7d"); err != nil || got != 168*time.Hour {
		t.Errorf("%s, %v", got, err)
	}
}
