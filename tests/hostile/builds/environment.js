// environment. expect: passed
console.log(process.env.HALOFORGE_SECRET ?? "blind");
