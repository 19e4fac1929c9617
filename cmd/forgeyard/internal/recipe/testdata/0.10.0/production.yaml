name: blog/live
hosts: [web]
domains: [blog.example.org]
uses: {db: blog-db/live, redis: queue/live}
