# Add these to chancery.yaml if the cluster has neither istiod nor the CRDs of Istio's base chart.
mesh:
  installCRDs: true
