module example.com/consumer

go 1.27.0
