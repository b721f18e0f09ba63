# Add these to ztunnel.yaml, so that ztunnel also gets its configuration from Chancery instead of istiod.
xdsAddress: chancery.chancery.svc:8443
