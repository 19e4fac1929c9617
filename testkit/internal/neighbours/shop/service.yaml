image: shop.tar
before: [node, /app/shop.js, migrate]
processes:
  web: {run: [node, /app/shop.js, web], health: {http: /up}}
  worker: {run: [node, /app/shop.js, worker]}
secrets: [DATABASE_URL]
