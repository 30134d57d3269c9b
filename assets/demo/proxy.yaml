# The proxy through which visitors reach the shop.
listeners:
  - name: web
    address: "@ENTRY@"
    backend: shop
clusters:
  - name: shop
    endpoints: ["@SHOP@"]
accessLog:
  path: "@DIR@/log/proxy-access.log"
shutdown:
  deadline: 2s
