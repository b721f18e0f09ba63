// Package extensions joins the two layers. It lists what the binary adds to each program of the CA, which is the mesh.
// With empty lists, the same programs are a CA and nothing else.
package extensions

import (
	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/agent/csi"
	"github.com/chancery-project/chancery/deploy/bootstrap"
	"github.com/chancery-project/chancery/diagnose/console"
	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/mesh/meshagent"
	"github.com/chancery-project/chancery/mesh/meshconsole"
	"github.com/chancery-project/chancery/mesh/meshserver"
	"github.com/chancery-project/chancery/mesh/meshwhy"
	"github.com/chancery-project/chancery/server"
)

// Server returns the extensions of a server.
func Server() []server.Extension { return []server.Extension{meshserver.Extension{}} }

// Agent returns the extensions of an agent.
func Agent() []agent.Extension { return []agent.Extension{meshagent.Extension} }

// CSI returns the extensions of the CSI driver.
func CSI() []csi.Extension { return []csi.Extension{meshagent.Volumes} }

// Console returns the extensions of the web console.
func Console() []console.Extension { return []console.Extension{meshconsole.Extension()} }

// Why returns the extensions of `chancery why`.
func Why() []why.Extension { return []why.Extension{meshwhy.Extension{}} }

// Chart returns the extensions with which the chart's Jobs read the configs of servers and agents.
func Chart() bootstrap.Extensions { return bootstrap.Extensions{Server: Server(), Agent: Agent()} }
