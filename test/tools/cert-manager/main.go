// Command cert-manager installs cert-manager into a cluster and runs it, until it gets a signal. It has cert-manager's
// own controllers for Certificates, its approver, its CA and self-signed issuers, its webhook and cainjector, with
// their default settings. They act as the service account cert-manager/cert-manager.
//
// It must run in the API server's network namespace, because the webhook listens on the loopback address. It prints
// "ready" once the API server calls that webhook. The CRDs come from cert-manager.yaml in the program's directory.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/cert-manager/cert-manager/pkg/api"
	"github.com/cert-manager/cert-manager/pkg/controller"
	"github.com/cert-manager/cert-manager/pkg/controller/cainjector"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/approver"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/ca"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/selfsigned"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/issuing"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/keymanager"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/readiness"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/requestmanager"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/revisionmanager"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/trigger"
	_ "github.com/cert-manager/cert-manager/pkg/controller/clusterissuers"
	_ "github.com/cert-manager/cert-manager/pkg/controller/issuers"
	_ "github.com/cert-manager/cert-manager/pkg/issuer/ca"
	_ "github.com/cert-manager/cert-manager/pkg/issuer/selfsigned"
	"github.com/cert-manager/cert-manager/pkg/util"
	apiextensions "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/klog/v2"
	apiregistration "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	ctrl "sigs.k8s.io/controller-runtime"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"
)

// workers is cert-manager's default for each controller.
const workers = 5

func main() {
	flags := flag.NewFlagSet("cert-manager", flag.ExitOnError)
	admin := flags.String("kubeconfig", "", "the kubeconfig of a cluster admin")
	version := flags.Bool("version", false, "print cert-manager's version")
	flags.Parse(os.Args[1:])
	if *version {
		fmt.Println("cert-manager", util.AppVersion)
		return
	}
	if *admin == "" {
		log.Fatal("-kubeconfig is required")
	}
	ctrl.SetLogger(klog.Background())
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()

	dir := must(os.MkdirTemp("", "cert-manager"))
	defer os.RemoveAll(dir)
	cluster := connect(*admin)
	cluster.apply(ctx, must(os.ReadFile(filepath.Join(filepath.Dir(must(os.Executable())), "cert-manager.yaml"))))
	cluster.apply(ctx, []byte(rights))
	own := cluster.writeKubeconfig(ctx, filepath.Join(dir, "kubeconfig"))
	url, roots := serveWebhook(own)
	cluster.apply(ctx, webhookConfigurations(url, roots))
	cluster.awaitWebhook(ctx)
	startControllers(ctx, own)
	startInjector(ctx, own)
	fmt.Println("ready")
	<-ctx.Done()
}

// startControllers runs each controller that the imports have registered.
func startControllers(ctx context.Context, kubeconfig string) {
	factory := must(controller.NewContextFactory(ctx, controller.ContextOptions{
		Kubeconfig: kubeconfig, KubernetesAPIQPS: 20, KubernetesAPIBurst: 50,
		IssuerOptions: controller.IssuerOptions{ClusterResourceNamespace: "cert-manager"},
		CertificateOptions: controller.CertificateOptions{
			CopiedAnnotationPrefixes: []string{
				"*", "-kubectl.kubernetes.io/", "-fluxcd.io/", "-argocd.argoproj.io/",
			},
			CertificateRequestMinimumBackoffDuration: time.Hour,
			CertificateRequestMaximumBackoffDuration: 32 * time.Hour,
		},
	}))
	for _, construct := range controller.Known() {
		c := must(construct(factory))
		go func() { checkUnlessDone(ctx, c.Run(workers, ctx)) }()
	}
	shared := must(factory.Build())
	shared.SharedInformerFactory.Start(ctx.Done())
	shared.KubeSharedInformerFactory.Start(ctx.Done())
}

// startInjector runs cainjector for all four kinds.
func startInjector(ctx context.Context, kubeconfig string) {
	config := util.RestConfigWithUserAgent(must(clientcmd.BuildConfigFromFlags("", kubeconfig)), "cainjector")
	config.QPS = -1
	kinds := runtime.NewScheme()
	check(errors.Join(scheme.AddToScheme(kinds), api.AddToScheme(kinds), apiextensions.AddToScheme(kinds),
		apiregistration.AddToScheme(kinds)))
	manager := must(ctrl.NewManager(config, ctrl.Options{Scheme: kinds, Metrics: metrics.Options{BindAddress: "0"}}))
	check(cainjector.RegisterAllInjectors(ctx, manager, cainjector.SetupOptions{
		EnableCertificatesDataSource: true,
		EnabledReconcilersFor: map[string]bool{
			cainjector.MutatingWebhookConfigurationName: true, cainjector.ValidatingWebhookConfigurationName: true,
			cainjector.APIServiceName: true, cainjector.CustomResourceDefinitionName: true,
		},
	}))
	go func() { checkUnlessDone(ctx, manager.Start(ctx)) }()
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func checkUnlessDone(ctx context.Context, err error) {
	if ctx.Err() == nil {
		check(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
