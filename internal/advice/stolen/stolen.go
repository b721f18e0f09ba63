// Package stolen has the commands for a stolen key, for the layers that cannot import package advice. That package
// chooses among them by the CA's state.
package stolen

import (
	"time"

	"github.com/chancery-project/chancery/internal/lib/text/human"
)

// The commands, without a deadline.
const (
	// Root gives up the root itself. An external root can then never return.
	Root = "chancery rotate start --root --reason compromised"
	// Issuer leaves the root too, but lets an admin readmit an external one later.
	Issuer = "chancery rotate start --issuer --reason compromised --new-root generate"
)

// Either names both commands, for a text that does not know the CA.
const Either = "`" + Root + "`, or under an external root whose own key is safe `" + Issuer + "`"

// StopCopy begins the remedy for two CAs that report under one name.
const StopCopy = "Stop the copy. For a restore drill, block the copy's route to the parent. If nobody started a " +
	"copy, the cluster's keys are stolen."

// Within adds a deadline to a command.
func Within(command string, deadline time.Duration) string {
	return command + " --deadline " + human.FlagValue(deadline)
}
