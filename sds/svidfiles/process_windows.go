package svidfiles

import (
	"os"
	"os/exec"
)

var signals map[string]os.Signal

func killGroupOnCancel(*exec.Cmd) {}
