package advice

import (
	"time"

	"github.com/chancery-project/chancery/internal/text"
)

// The commands for a stolen key, without a deadline. CA chooses among them by its state.
const (
	// StolenRoot gives up the root itself. An external root can then never return.
	StolenRoot = "chancery rotate start --root --reason compromised"
	// StolenIssuer leaves the root too, but lets an admin readmit an external one later.
	StolenIssuer = "chancery rotate start --issuer --reason compromised --new-root generate"
)

// StolenRootOrIssuer names both commands, for a text that does not know the CA.
const StolenRootOrIssuer = "`" + StolenRoot + "`, or under an external root whose own key is safe `" +
	StolenIssuer + "`"

// StopCopy begins the remedy for two CAs that report under one name.
const StopCopy = "Stop the copy. For a restore drill, block the copy's route to the parent. If nobody started a " +
	"copy, the cluster's keys are stolen."

// WithDeadline adds a deadline to a command.
func WithDeadline(command string, deadline time.Duration) string {
	return command + " --deadline " + text.FlagValue(deadline)
}
