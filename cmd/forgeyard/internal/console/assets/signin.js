// The sign-in page. A browser does not send a link's fragment, such as a line of a log, so it is added here.
"use strict";
{
  const link = document.getElementById("signin");
  if (link) link.href += encodeURIComponent(location.hash);
  const next = document.querySelector("#token [name=next]");
  if (next?.value) next.value += location.hash;
  document.getElementById("code")?.select();
}
