{{template "external service"}}
