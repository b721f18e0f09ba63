package svidfiles

import (
	"os"
	"os/exec"
)

// signals is empty, because Windows has none that reload a program.
var signals map[string]os.Signal

// killGroupOnCancel does nothing: on Windows, only the command itself is killed.
func killGroupOnCancel(*exec.Cmd) {}
