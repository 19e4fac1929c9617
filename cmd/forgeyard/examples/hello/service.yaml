# How a host runs the release. The build puts this file beside the program.
run: [./hello]
health: {http: /up, steady: 200ms}
secrets: [ADMIN_TOKEN] # forgeyard secret set ADMIN_TOKEN --env hello/dev
